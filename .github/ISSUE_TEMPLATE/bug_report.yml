name: Bug report
description: A traceback, a wrong result, or a page that does not match the code.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Please report a vulnerability privately, as SECURITY.md describes.
  - type: textarea
    id: symptom
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: How can we repeat it?
      description: The shortest command or script, with its seed. Attach any config or input, without private data.
      render: shell
    validations:
      required: true
  - type: textarea
    id: output
    attributes:
      label: The whole output, with any traceback
      render: text
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: |
        Name your operating system, and paste what this prints:
        `python -c "from allocenv.utils.code.provenance import provenance; print(provenance())"`
      render: text
    validations:
      required: true
