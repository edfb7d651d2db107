// Rank the guides first, and the pages for contributors last.
function audienceBonus(page) {
  if (/^docs\/[\w-]+$/.test(page)) return 2;
  if (page.startsWith("docs/reference/")) return 1;
  return 0;
}

// Sphinx gives a page full marks if any one word of the query appears in a heading. Without this bonus, a search for
// "rate limit" would rank a page with a section "Limits" above the section "Rate limiter".
function phraseBonus(title) {
  const query = new URLSearchParams(location.search).get("q").trim().toLowerCase();
  const isPhrase = query.includes(" ");
  return isPhrase && title.toLowerCase().includes(query) ? Scorer.title : 0;
}

// The weights are Sphinx's defaults.
var Scorer = {
  score: ([page, title, , , score]) => score + audienceBonus(page) + phraseBonus(title),
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: {},
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
