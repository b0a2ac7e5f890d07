// Finds the statements of SQL text, and their kind. The node's interfaces take one statement at a time, and return
// either rows or their number.

export type Statement = {
  text: string;
  /** The main keyword, in upper case. */
  command: string;
  /** The words outside parentheses, in upper case. */
  words: string[];
};

const WRITES = ["INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE"];
const QUERIES = ["SELECT", "VALUES", "TABLE"];
export const TOKENS = {
  postgres:
    /--[^\r\n]*|\/\*|[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(\$(?:[a-zA-Z_\x80-\uffff][\w\x80-\uffff]*)?\$).*?\1|\.?[\w$\x80-\uffff]+|[();]/gs,
  sqlite:
    /--[^\n]*|\/\*.*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|\.?[\w$\x80-\uffff]+|[();]/gs,
};

export function split(sql: string, dialect: keyof typeof TOKENS): Statement[] {
  const tokens = TOKENS[dialect];
  const statements: Statement[] = [];
  let words: string[] = [];
  let start = 0;
  let depth = 0;
  let isInBlock = false;
  const finish = (end: number): void => {
    if (words.length > 0)
      statements.push({
        text: sql.slice(start, end),
        command: commandOf(words),
        words,
      });
    words = [];
    start = end + 1;
  };
  tokens.lastIndex = 0;
  for (let match = tokens.exec(sql); match; match = tokens.exec(sql)) {
    const token = match[0];
    if (token === "/*") tokens.lastIndex = endOfComment(sql, match.index);
    else if (token === "(") depth++;
    else if (token === ")") depth--;
    else if (token === ";" && depth === 0 && !isInBlock) finish(match.index);
    else if (
      token[0] !== "-" &&
      token[0] !== "/" &&
      (depth === 0 || words.length === 0)
    ) {
      const word = token.toUpperCase();
      // The body of a trigger or function has semicolons of its own.
      if (
        dialect === "sqlite"
          ? word === "BEGIN" && words.includes("TRIGGER")
          : word === "ATOMIC" && words.at(-1) === "BEGIN"
      )
        isInBlock = true;
      if (word === "END" && words.at(-1) === ";") isInBlock = false;
      words.push(word);
    }
  }
  finish(sql.length);
  return statements;
}

/** Checks for a statement whose result is the number of rows that it changed. */
export function isCounted({ command, words }: Statement): boolean {
  return WRITES.includes(command) && !words.includes("RETURNING");
}

function commandOf(words: string[]): string {
  // The name of a common table expression precedes `AS`.
  const isMain = (word: string, index: number): boolean =>
    (WRITES.includes(word) || QUERIES.includes(word)) &&
    words[index + 1] !== "AS";
  const command =
    words[0] === "WITH" ? (words.find(isMain) ?? "SELECT") : words[0];
  return QUERIES.includes(command) ? "SELECT" : command;
}

/** PostgreSQL's comments nest. */
function endOfComment(sql: string, start: number): number {
  let depth = 0;
  for (const match of sql.slice(start).matchAll(/\/\*|\*\//g)) {
    depth += match[0] === "/*" ? 1 : -1;
    if (depth === 0) return start + match.index + 2;
  }
  throw new SyntaxError("the SQL has an unterminated comment");
}
