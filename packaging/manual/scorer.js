/* Sphinx ignores "won't", but splits it first, and then finds no page that contains "won". */
for (const word of stopwords) for (const part of word.split("'")) stopwords.add(part);

/* Ranks each page by the heading that best matches the query, and links to that heading.
   By default, Sphinx lists the pages alphabetically if any heading has any word of the query. */
var Scorer = {
  objNameMatch: 11,
  objPartialMatch: 2,
  objPrio: {},
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  score(result) {
    const [page, , anchor, , score, , kind] = result;
    if (kind === "object" || kind === "index") return score;
    const stemmer = new Stemmer();
    const stems = (text) => splitQuery(text.toLowerCase()).map((word) => stemmer.stemWord(word));
    const query = stems(new URLSearchParams(location.search).get("q"));
    const { alltitles, docnames, titles } = Search._index;
    const number = docnames.indexOf(page);
    let best = 0;
    for (const [heading, places] of Object.entries(alltitles)) {
      for (const [file, id] of places) {
        if (file !== number || (anchor && anchor !== `#${id}`)) continue;
        const words = stems(heading);
        const found = query.filter((word) => words.includes(word));
        if (!found.some((word) => !stopwords.has(word))) continue;
        // Prefer more words of the query, then the title of a page, then a short heading.
        const rank = 100 * found.length + (id ? 0 : 50) - words.length;
        if (rank <= best) continue;
        best = rank;
        result[1] = id ? `${titles[number]} > ${heading}` : heading;
        result[2] = id ? `#${id}` : "";
      }
    }
    return best || score;
  },
};
