// Matching of typed text against names.

/** Returns a test for text that contains all words of the query, in any case. */
export function matcher(query: string): (text: string) => boolean {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return () => true;
  return (text) => {
    const lower = text.toLowerCase();
    return words.every((word) => lower.includes(word));
  };
}

/** Returns the best matches first: the exact label, then prefixes, then other matches, shorter labels before longer ones. */
export function rank<T extends { label: string; detail?: string }>(entries: T[], query: string, limit: number): T[] {
  const text = query.trim().toLowerCase();
  if (!text) return entries.slice(0, limit);
  const matches = matcher(text);
  const score = ({ label }: T): number => {
    const position = label.toLowerCase().indexOf(text);
    return (position === 0 ? 0 : position > 0 ? 1000 : 2000) + label.length;
  };
  return entries
    .filter((entry) => matches(`${entry.label} ${entry.detail ?? ""}`))
    .map((entry) => ({ entry, score: score(entry) }))
    .sort((a, b) => a.score - b.score)
    .slice(0, limit)
    .map(({ entry }) => entry);
}
