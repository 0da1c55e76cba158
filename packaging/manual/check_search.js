/* Runs the queries in searches.txt with the search code and the index of the built site.

       node packaging/manual/check_search.js build/docs/html

   Fails if the expected page is not among the first results, and prints those results. */
const fs = require("fs");
const path = require("path");
const vm = require("vm");

const FIRST_RESULTS = 3;
const SCRIPTS = ["_static/searchtools.js", "_static/language_data.js", "searchindex.js"];

const browser = vm.createContext({
  URLSearchParams,
  SPHINX_HIGHLIGHT_ENABLED: false,
  document: { getElementById: () => null },
  _: (text) => text,
  _ready: () => {},
});
vm.runInContext("window = globalThis", browser);
for (const script of SCRIPTS) {
  vm.runInContext(fs.readFileSync(path.join(process.argv[2], script), "utf8"), browser);
}
const search = vm.runInContext("Search", browser);

const searches = fs.readFileSync(path.join(__dirname, "searches.txt"), "utf8");
for (const line of searches.match(/^[^#\n].*/gm)) {
  const [query, expected] = line.split(/ {2,}/);
  browser.location = { search: `?q=${encodeURIComponent(query)}` };
  const results = search._performSearch(...search._parseQuery(query)).reverse();
  const pages = results.slice(0, FIRST_RESULTS).map(([page]) => page);
  if (!pages.includes(expected)) {
    console.error(`The search for "${query}" misses ${expected}. It finds: ${pages.join(", ")}`);
    process.exitCode = 1;
  }
}
