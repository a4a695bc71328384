"use strict";
// A click on a header sorts the table by its column, and a second click reverses the order.
// Without scripts, the tables stay sorted by the objective.

function sortKey(row, column) {
  const cell = row.cells[column];
  return cell.dataset.value === undefined ? cell.textContent : Number(cell.dataset.value);
}

function compareKeys(first, second) {
  return typeof first === "number" ? first - second : first.localeCompare(second);
}

function sortByColumn(table, column) {
  const headers = [...table.tHead.rows[0].cells];
  const descending = headers[column].getAttribute("aria-sort") === "ascending";
  headers.forEach((header) => header.removeAttribute("aria-sort"));
  headers[column].setAttribute("aria-sort", descending ? "descending" : "ascending");

  const direction = descending ? -1 : 1;
  const rows = [...table.tBodies[0].rows];
  rows.sort((first, second) => direction * compareKeys(sortKey(first, column), sortKey(second, column)));
  table.tBodies[0].append(...rows);
}

for (const table of document.querySelectorAll("table.sortable")) {
  table.querySelectorAll("thead button").forEach((button, column) => {
    button.addEventListener("click", () => sortByColumn(table, column));
  });
}
