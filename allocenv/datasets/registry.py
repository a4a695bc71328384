"""The published benchmark data sets: their sources, licences and converted files."""

from typing import NamedTuple

from allocenv.datasets.converters import aircraft, bin_packing, budget, common, dispatch, google, storage, task, voting


class Repository(NamedTuple):
    """Files in a public GitHub repository, pinned to a commit."""

    repository: str  # OWNER/NAME
    commit: str
    originals: tuple[str, ...]  # paths in the repository


class Dataset(NamedTuple):
    """Files in a public GitHub repository, pinned to a commit, and the data files converted from them."""

    problem: str
    description: str
    licence: str  # the data's own licence, or else the repository's
    cite: str
    repository: str  # OWNER/NAME
    commit: str
    originals: tuple[str, ...]  # paths in the repository
    sha256: str  # checksum of the originals, concatenated in order
    files: tuple[str, ...]  # output paths, relative to the data folder
    content_sha256: str  # checksum of the output files, decompressed and concatenated
    convert: common.Converter = common.copy  # converts the originals to the output files
    opt_in_reason: str = ""  # why the data set is downloaded only when requested by name
    other_sources: tuple[Repository, ...] = ()  # further repositories, whose originals follow and have other paths

    @property
    def sources(self) -> tuple[Repository, ...]:
        """All repositories, in order."""
        return Repository(self.repository, self.commit, self.originals), *self.other_sources


_ROUTING_IDS = [i for i in range(50) if i % 3 != 2]  # our published results use two of every three problems
_OPENB_TABLES = ("node_list_all_node", "pod_list_default", "pod_list_gpuspec33")
_DCMRTA_FILES = (*(f"{method}.csv" for method in task.DCMRTA_METHODS), *(f"env_{i}.pkl" for i in _ROUTING_IDS))
_W106 = "simulator/src/main/resources/com/github/benmanes/caffeine/cache/simulator/parser/cloud_physics/w106.trace.xz"

_GPQA_MODELS = ("EXAONE-Deep-32B", "MetaStone-S1-32B", "Phi-4-reasoning", "Qwen3-30B-A3B-Thinking-2507", "gpt-oss-20b")
_BOINF_MODELS = {
    "aime2024": (*_GPQA_MODELS, "Qwen3-14B", "Qwen3-4B", "AM-Thinking-v1", "Datarus-R1-14B-preview", "LIMO-v2"),
    "gpqa_diamond": _GPQA_MODELS,
    "math500": (*_GPQA_MODELS, "Qwen3-14B"),
}

# The test shops have numbers like minutes and seconds, of which a few are skipped.
_SD1_TIMES = [time for time in range(3128, 3318) if time % 100 < 60]
_SD1_SKIPPED = (3132, 3143, 3154, 3204, 3215, 3224, 3236, 3247, 3258, 3310)
_SHOPS = (  # the original folder, ours, and the files
    ("data_dev/1005", "validation", [f"10j_5m_{number:03}.fjs" for number in range(1, 101)]),
    ("data_test/1005", "sd1", [f"{time}_10j_5m.fjs" for time in _SD1_TIMES if time not in _SD1_SKIPPED]),
    ("data_test/Public", "brandimarte", [f"Mk{number:02}.fjs" for number in range(1, 11)]),
)

DATASETS: dict[str, Dataset] = {
    "medium": Dataset(
        problem="vm",
        description="ByteDance's Medium snapshot: 279 machines, 2,089 VMs",
        licence="Apache-2.0",
        cite="Ding et al., VMR2L, EuroSys 2025",
        repository="bytedance/DRL-based-VM-Rescheduling",
        commit="a1232df1bce7851c991229fd7a34871f0685f5f0",
        originals=("data/reset_vm_pm_id_clear2.json",),
        sha256="60a4db31443d83f8d5d18ce95ade9adeb62b67d0f8ee19360a68ed0d9de1ee1f",
        files=("vm/bytedance/medium.json.gz",),
        content_sha256="0bfe37206a8dcd7f9b6dfb3b8fbd0266b557e157fa234a46c8e95c4de2e631c5",
        convert=common.compact_json,
    ),
    "large": Dataset(
        problem="vm",
        description="ByteDance's Large snapshot: 1,176 machines, 4,546 VMs",
        licence="Apache-2.0",
        cite="Ding et al., VMR2L, EuroSys 2025",
        repository="bytedance/DRL-based-VM-Rescheduling",
        commit="a1232df1bce7851c991229fd7a34871f0685f5f0",
        originals=("data/reset_vm_pm_id_clear_big2.json",),
        sha256="3155d73bded95f3f236f074618a6b7a5601edb2c48898e6bc2e3c5d0a7c65a19",
        files=("vm/bytedance/large.json.gz",),
        content_sha256="412949545db2bc639cdb3e8107fae9b8b2a7845007420f441aab0a44d32d731d",
        convert=common.compact_json,
    ),
    "openb": Dataset(
        problem="vm",
        description="OpenB: 1,523 nodes and 8,152 pods of a GPU cluster",
        licence="Apache-2.0",
        cite="Weng et al., Beware of Fragmentation, USENIX ATC 2023",
        repository="hkust-adsl/kubernetes-scheduler-simulator",
        commit="8f3d6417353c5083c6d56617f255fadd8dc306bc",
        originals=tuple(f"data/csv/openb_{table}.csv" for table in _OPENB_TABLES),
        sha256="435667776f1cea2a1eb1e1d73b80f4824120ac2dacd3bb6c75d8feacf3e3b138",
        files=tuple(f"vm/openb/openb_{table}.csv.gz" for table in _OPENB_TABLES),
        content_sha256="435667776f1cea2a1eb1e1d73b80f4824120ac2dacd3bb6c75d8feacf3e3b138",
    ),
    "google": Dataset(
        problem="vm",
        description="a cell of Google's Borg in 2011: 11,831 machines, 52,327 tasks",
        licence="CC-BY-4.0",
        cite="Reiss, Wilkes and Hellerstein, Google cluster-usage traces, 2011",
        repository="dangtv/google-cluster-data-analysis",
        commit="d83f711787a72a6002cde99abb8fb36b793ef0da",
        originals=("machine_events/part-00000-of-00001.csv.gz", "task_events/part-00000-of-00500.csv.gz"),
        sha256="eeafe9a4815f9b1665232a35ef460b90f1a5ac9f479d59ba06fffdfa4fa6c85f",
        files=google.FILES,
        content_sha256="4b89686a0e6843601c54e73601fef332cdea8c8f7c3d63242402a49b3f995665",
        convert=google.snapshots,
    ),
    "cloudphysics": Dataset(
        problem="storage",
        description="a VMware virtual disk, 2 h, timestamped reads and writes",
        licence="GPL-3.0 (repository)",
        cite="Waldspurger et al., SHARDS, FAST 2015",
        repository="cacheMon/libCacheSim",
        commit="0252dcfc0c9f8f5ee400369a5bbb9265b7535261",
        originals=("data/cloudPhysicsIO.vscsi",),
        sha256="3e67d66a07e9292bb47f6c765eb24ab3ea3f1f7de7d64a1b9e8c28b38b7439b9",
        files=("storage/cloudphysics_sample.csv.xz",),
        content_sha256="6a45dd5f3449fc278fab64f52b8f6da0f97c37efed882c6c30d80ab36a1634f0",
        convert=storage.vscsi_trace,
    ),
    "w106": Dataset(
        problem="storage",
        description="CloudPhysics w106, page ids only",
        licence="Apache-2.0",
        cite="Waldspurger et al., SHARDS, FAST 2015; Zhong et al., LIRS2, SYSTOR 2021",
        repository="ben-manes/caffeine",
        commit="ccef95542a9181182a60f5c6c33d2a0642c73574",
        originals=(_W106,),
        sha256="679615d555d3f0c26771b0afd859caeee54e236908cd60105d08b547abadba21",
        files=("storage/cloudphysics_w106.u32le.xz",),
        content_sha256="de302113703eb11098a4be9ab41ce9d9ab743e804a159660448c1c60d76e5c19",
    ),
    "financial1": Dataset(
        problem="storage",
        description="OLTP at a financial institution, the first 10,000 requests",
        licence="BSD-style",
        cite="UMass Trace Repository, SPC Financial1",
        repository="huaicheng/ssdsim",
        commit="f4112896c8e8439382fe9f9dca20052d1b5c936d",
        originals=("example.ascii",),
        sha256="e834010fa51a97c6cb411aba8df468aa4241ee1ed6445252f2fb6da675b2c745",
        files=("storage/umass_financial1_first10k.csv.xz",),
        content_sha256="5033a076890ba772668a72fd088bb9e03e818428388bd13e717229913f956549",
        convert=storage.disksim_trace,
    ),
    "hplajw": Dataset(
        problem="storage",
        description="a workstation at HP Labs, one week of timestamped reads and writes",
        licence="DiskSim's, which allows redistribution",
        cite="Ruemmler and Wilkes, UNIX Disk Access Patterns, USENIX 1993",
        repository="xinglin/SSDSim",
        commit="134b8e2eb07dbbd837061d035b7ba2e20f8383a9",
        originals=("valid/ajw.1week.srt",),
        sha256="949eecedac5682be9a349f8028fd25a2a458ae99944f7a8838038044ed6b96f8",
        files=("storage/hplajw.csv.xz",),
        content_sha256="ee9381226e8491e6116d349e9bc8fc3a446a1fdd992ad89460050cc45aae7e88",
        convert=storage.hpl_trace,
    ),
    "boot": Dataset(
        problem="storage",
        description="the boot of a Windows computer, timestamped reads and writes; too fast for mode `migration`",
        licence="MIT",
        cite="bgeneto, windows-disk-trace-vis",
        repository="bgeneto/windows-disk-trace-vis",
        commit="e9bf3b7bc7dbe44c96f63fc44ce21eae5c7445d9",
        originals=("Disk_Usage_Counts_by_IO_Type_Priority.csv.bz2",),
        sha256="37d1182b499bcf50c444f15e1d81e1f9b35257e679d5dcfc4ce3e67755119427",
        files=("storage/windows_boot_wpa.csv.bz2",),
        content_sha256="aebc7b284d07a7573e07d5effd2a1a413819aa627331d10254cd2d15eec9798e",
    ),
    "OLTP": Dataset(
        problem="storage",
        description="a CODASYL database, page reads without timestamps",
        licence="none; please cite",
        cite="Megiddo and Modha, ARC, FAST 2003",
        repository="moka-rs/cache-trace",
        commit="ef0a9de8cf0202a1f2fee186a0af497774b0f0a9",
        originals=("arc/OLTP.lis.zst",),
        sha256="2a81096104b6de28aae54558b764bb32fe2ac3beb8a7dcdee1259af8798d3531",
        files=("storage/arc_OLTP.csv.xz",),
        content_sha256="bffe4a0a5d225f9f187a6926c821f857bebf85ac88a3f52a7593c4a480cd4ca7",
        convert=storage.arc_trace,
    ),
    "P2": Dataset(
        problem="storage",
        description="a Windows NT workstation, reads without timestamps",
        licence="none; please cite",
        cite="Megiddo and Modha, ARC, FAST 2003",
        repository="moka-rs/cache-trace",
        commit="ef0a9de8cf0202a1f2fee186a0af497774b0f0a9",
        originals=("arc/P2.lis.zst",),
        sha256="ac686282cd29e715066f7370eecf64c36060218537d51483a7834ad6cf400aed",
        files=("storage/arc_P2.csv.xz",),
        content_sha256="455557bc857771632351ed00536fcbdc6e8beb1c2f3f12d7bb2964a966738c52",
        convert=storage.arc_trace,
    ),
    "P3": Dataset(
        problem="storage",
        description="a Windows NT workstation, reads without timestamps",
        licence="none; please cite",
        cite="Megiddo and Modha, ARC, FAST 2003",
        repository="moka-rs/cache-trace",
        commit="ef0a9de8cf0202a1f2fee186a0af497774b0f0a9",
        originals=("arc/P3.lis.zst",),
        sha256="4110048c690756400675b14f200989fae351b62147705dac9637bbcff6d29751",
        files=("storage/arc_P3.csv.xz",),
        content_sha256="3e5129cd602e573ba121651ce29d4f36b922d76e8a0558712289fdd4722b77fa",
        convert=storage.arc_trace,
    ),
    "tpcc": Dataset(
        problem="storage",
        description="an excerpt of TPC-C, 0.14 s, no re-use",
        licence="MIT",
        cite="Tavakkol et al., MQSim, FAST 2018",
        repository="CMU-SAFARI/MQSim",
        commit="7ec40e3b198e8bd117f992f051cd610e330e079e",
        originals=("traces/tpcc-small.trace",),
        sha256="404dd97c3fd4bf605c23abb1f57823226d31da9ed5caeb37b01236496a81fa56",
        files=("storage/mqsim_tpcc_small.csv.xz",),
        content_sha256="90e18a31634923fc434e39acad13fa758f6798fc6f814116b50c392f9a6e6eb5",
        convert=storage.disksim_trace,
    ),
    "wsrch": Dataset(
        problem="storage",
        description="an excerpt of web search, 60 s, no re-use",
        licence="MIT",
        cite="Tavakkol et al., MQSim, FAST 2018",
        repository="CMU-SAFARI/MQSim",
        commit="7ec40e3b198e8bd117f992f051cd610e330e079e",
        originals=("traces/wsrch-small.trace",),
        sha256="84ebefd565aeb5db3bb807ef3c609e952aeaa59c4e78e132181059d0c5ea74d1",
        files=("storage/mqsim_wsrch_small.csv.xz",),
        content_sha256="9cdbf65215bcec302e749cba957409f24105068ef162e4ad62984b700e995420",
        convert=storage.disksim_trace,
    ),
    "mysql": Dataset(
        problem="storage",
        description="a MySQL server of the hosting company 1&1, timestamped reads and writes",
        licence="GNU all-permissive",
        cite="Schoebel-Theuer, blkreplay, 2012",
        repository="schoebel/blkreplay",
        commit="d1726a6248f5661a6a2975ee020930e44d52ab9c",
        originals=("example-load/natural/linux-mysql.load.gz",),
        sha256="66c273d1bcd121efc8dcebfc99a3fc7b1cf2a7a4eb271e1b0fb8d73afd29e41a",
        files=("storage/corpus/linux-mysql.load.gz",),
        content_sha256="6eb0c2471f0d349e640222e6cf343a17c1c47aedd5de0c877b56ceeb10587508",
    ),
    "webserver": Dataset(
        problem="storage",
        description="a web server of the hosting company 1&1, timestamped reads and writes",
        licence="GNU all-permissive",
        cite="Schoebel-Theuer, blkreplay, 2012",
        repository="schoebel/blkreplay",
        commit="d1726a6248f5661a6a2975ee020930e44d52ab9c",
        originals=("example-load/natural/linux-webserver-2.load.gz",),
        sha256="e9ce8fbf720083f3605ce72a94296685d89ecae894ba787c82d5a47018258496",
        files=("storage/corpus/linux-webserver-2.load.gz",),
        content_sha256="b48e71217dff4b6801d8d40078a6eea1a2bb523e7fdc55b34c6d3db06019e440",
    ),
    "mssql": Dataset(
        problem="storage",
        description="a Microsoft SQL server of the hosting company 1&1, timestamped reads and writes",
        licence="GNU all-permissive",
        cite="Schoebel-Theuer, blkreplay, 2012",
        repository="schoebel/blkreplay",
        commit="d1726a6248f5661a6a2975ee020930e44d52ab9c",
        originals=("example-load/natural/windows-mssql.load.gz",),
        sha256="16a37654b87f1165f6d583a0bc9cc328727159f17400e93eb4f2301233f1ebdd",
        files=("storage/corpus/windows-mssql.load.gz",),
        content_sha256="4dd23694ca60cabe5fb56aa34ec309d4724039dd10c1dcf6b003a64d8e894588",
    ),
    "dcmrta": Dataset(
        problem="task",
        description="34 coalition routing problems: 20 robots, 50 tasks",
        licence="MIT",
        cite="Dai et al., Dynamic Coalition Formation and Routing, ICRA 2024",
        repository="marmotlab/DCMRTA",
        commit="029aeb81c28a38ecd69667153223e4aa740e01dd",
        originals=tuple(f"testSet_20A_50T_CONDET/{file}" for file in _DCMRTA_FILES),
        sha256="6919bb4fae7a04e8c1dee7ffaadf84dfacf7556e66d9b76a0da5dc9966ec3b58",
        files=("task/dcmrta_20a50t.json",),
        content_sha256="5bb6f6088a7f81fd18356a9876e51538c32ceac7951a10fa38c8f1e08d315d2f",
        convert=task.dcmrta_problems,
    ),
    "heteromrta": Dataset(
        problem="task",
        description="34 coalition routing problems: 15 robots, 5 skills, 20 tasks",
        licence="Apache-2.0",
        cite="Dai et al., Heterogeneous Multi-robot Task Allocation and Scheduling, RA-L 2025",
        repository="FansenMeng3044/HeteroMRTA",
        commit="2c2efdf5420cc333a7ec9d952b7e3eaffad12fa4",
        originals=tuple(
            f"RALTestSet/env_{i}/{file}"
            for i in _ROUTING_IDS
            for file in ("config.json", "results.yaml", "taco.solution", "sas.solution")
        ),
        sha256="55978d8902fcc2bc80ce2583d2e8bf9d3f238146f83bc2a4c05a7ea559f65583",
        files=("task/heteromrta_15r20t.json",),
        content_sha256="358513ed41ae55aa1cf73548f4b0fe0eb0735fb02a3a114eb82b227b459011cb",
        convert=task.heteromrta_problems,
    ),
    "aircraft": Dataset(
        problem="task",
        description="24 projects that take a Boeing 737 apart: 10 to 1,459 tasks",
        licence="MIT",
        cite="Thomas and Schaus, Aircraft Disassembly Scheduling, CPAIOR 2024",
        repository="cftmthomas/AircraftDisassemblyScheduling",
        commit="3ae2967312417565538f1c66d72364676071abd7",
        originals=tuple(
            f"results/{model}/Auto/solutions/B737NG-600-{part}-Anon.json"
            for part in ("01", "02", "04", "05", "07", "08", "10", "20", "40", "50", "70", "80", "Full")
            for model in ("LexicographicalSearch", "Relaxed")
        ),
        other_sources=(
            Repository(
                repository="cftmthomas/AircraftDisassembly",
                commit="8d44343ecb08fb75747079ec1c1c7dad537557c4",
                originals=tuple(
                    f"results/{model}/solutions/B737NG600-{n_tasks}.json"
                    for n_tasks in (10, 15, 30, 40, 75, 100, 200, 300, 600, 800, 1454)
                    for model in ("CPOAll", "CPONone")
                ),
            ),
        ),
        sha256="e5f16c71c4dd11e841ce29447a494caccf3811068f556a7c99ab97454e20442d",
        files=("task/aircraft_disassembly.json.gz",),
        content_sha256="a268f8a8726b97f9297819f7d374ae2ff3aa1ccf0c68a39c0341a1574cf47a1e",
        convert=aircraft.projects,
    ),
    "san_francisco": Dataset(
        problem="task",
        description="12 days of San Francisco's fire and ambulance calls, with a simulated fleet",
        licence="PDDL-1.0 for the calls; none stated for the list of fire stations, of which only positions are kept",
        cite="City and County of San Francisco, Fire Department Calls for Service, DataSF nuek-vuh3",
        repository="usf-cs360-spring2020/homework4-BettyRain",
        commit="27187b273fd9db0dc331f3b9f99968e57ca3fced",
        originals=("data/april_data.csv",),
        other_sources=(
            Repository(
                repository="mjgood4/firstrespondersites",
                commit="5f7dac10ae98f21e16040bf23e0ffcd77dbe7a79",
                originals=("visualization/data/current_fire_stations.geojson",),
            ),
        ),
        sha256="b0a098e09594818aceb9d0c0c7892219703d792569a30bed442bc7f437fd7c2c",
        files=tuple(f"task/san_francisco/{day}.json" for day in dispatch.DAYS),
        content_sha256="24b601edf1ae2fcf8dd8987aa8e14df20be2ecfdfdf2972399e943d153362136",
        convert=dispatch.san_francisco_days,
    ),
    "taskalloc": Dataset(
        problem="task",
        description="constants of the published environments rbf, material, electric",
        licence="none",
        cite="arXiv 2407.00496",
        repository="yk7333/TaskAllocation",
        commit="3991f0b7dd87b0fbdfc527cd791cfb48bad2b5e1",
        originals=("envs/RBF.py", "envs/Material.py", "envs/Electric.py"),
        sha256="78c52fd236de128ef5289286f47f5aef54e5c3f9029fde1f6915590f04ba3024",
        files=("task/taskalloc_presets.json",),
        content_sha256="5a88c882543a74deca54c09515bbccea349024297df8bbab5dc211a014d08d86",
        convert=task.taskalloc_presets,
        opt_in_reason="its repository has no licence: use it for local comparisons only, and do not redistribute it",
    ),
    "grpo": Dataset(
        problem="budget",
        description="a GRPO run: 806 prompts, 44 to 57 visits of 8 rollouts",
        licence="Apache-2.0",
        cite="Wang et al., One-Shot RLVR, arXiv 2504.20571",
        repository="ypwang61/One-Shot-RLVR",
        commit="21ed529ec90002597c92aee957af1dd8166bb66c",
        originals=("data/acc_step_500.json",),
        sha256="c34cd885edc77dc9494b0ababa239483799be5978e288e0181047f139f2efd34",
        files=("reasoning/grpo_trajectories.csv.xz",),
        content_sha256="eb6b44a1e3439b0afa97304c88f74c3fc201316fa1844e09f688449b531331df",
        convert=budget.grpo_run,
    ),
    "boinf": Dataset(
        problem="voting",
        description="361,735 samples of ten reasoning models on AIME 2024, GPQA and MATH-500",
        licence="MIT",
        cite="Komiyama et al., Best-of-Infinity, arXiv 2509.21091",
        repository="jkomiyama/BoInf-code-publish",
        commit="fbcb0970b0e235e9e5d8d7f5f1a6c81fe96d259c",
        originals=tuple(
            f"boinf/jsonl/analysis_{benchmark}_{model}.jsonl"
            for benchmark, models in _BOINF_MODELS.items()
            for model in sorted(models)
        ),
        sha256="28fcb36e2eb7dc8bca471a49c2277e0b21bb4d666dc5d736e2b7e85b5fa58264",
        files=("test_time/samples.csv.xz",),
        content_sha256="ad258acb28f764623fdf400788494e3f1a3b918477d1bc32d7108cb21827f769",
        convert=voting.boinf_samples,
    ),
    "math": Dataset(
        problem="voting",
        description="MATH: 8 scored samples for each of 100 problems",
        licence="MIT",
        cite="Yang et al., arXiv 2407.10671; Hendrycks et al., MATH, 2021",
        repository="QwenLM/Qwen2.5-Math",
        commit="a45202bd16f1ec06f433442dc1152d0074773465",
        originals=("evaluation/data/eval_rm_maj_example/math_cot_100.jsonl",),
        sha256="5b9128525733336c4b5bf5d3222f72b18655a305258dc09c301b546e9365ba5e",
        files=("reasoning/math100_best_of_8.csv.xz",),
        content_sha256="cbe70ef344d0619c291c3767316e09c04e25cd35b97124ef480a377e4f3bef94",
        convert=voting.math_samples,
    ),
    "bin_packing": Dataset(
        problem="bin_packing",
        description="FunSearch's test sets for the example: OR3 of the OR-Library, and Weibull 5k",
        licence="CC-BY-4.0",
        cite="Romera-Paredes et al., Nature 625, 2024; Falkenauer, Journal of Heuristics 1996",
        repository="google-deepmind/funsearch",
        commit="cc53f274237d7ab05c19df939edbc1f9616a7c19",
        originals=("bin_packing/bin_packing.ipynb",),
        sha256="eec45846a8661722addbb856179327cf2ede0bc502e32be4ad58a6ac54e0aca6",
        files=("bin_packing/or3.txt", "bin_packing/weibull5k.txt"),
        content_sha256="3e714f0cc1533917b69bdbaa0739c9d779ebcb1ae620af4fc9bba11f870fc338",
        convert=bin_packing.funsearch_sets,
    ),
    "job_shop": Dataset(
        problem="job_shop",
        description="flexible job shops for the example: SD1, its validation set, and Brandimarte's ten",
        licence="Apache-2.0",
        cite="Song et al., IEEE TII 2023; Brandimarte, Annals of Operations Research 1993",
        repository="songwenas12/fjsp-drl",
        commit="d7637b70029be6cb8fe78e450dcb07767876daea",
        originals=tuple(f"{folder}/{file}" for folder, _, files in _SHOPS for file in files),
        sha256="8cd397f676964933e40a406b01a26a496d9c3b9202c939c857a402529cf73544",
        files=tuple(f"job_shop/{folder}/{file}" for _, folder, files in _SHOPS for file in files),
        content_sha256="8cd397f676964933e40a406b01a26a496d9c3b9202c939c857a402529cf73544",
    ),
}
