// The function that `edits/loader.mjs` makes `path` call.

type Normalize = (
  path: string,
  allowsAboveRoot: boolean,
  separator: string,
  isSeparator: unknown,
) => string;

/** Upstream visits each character, which is slow in an interpreter. */
export function splittingAtSlashes(normalize: Normalize): Normalize {
  return (path, allowsAboveRoot, separator, isSeparator) => {
    if (separator !== "/")
      return normalize(path, allowsAboveRoot, separator, isSeparator);
    const names: string[] = [];
    for (const name of path.split("/")) {
      if (name === "" || name === ".") continue;
      if (name !== "..") names.push(name);
      else if (names.length > 0 && names.at(-1) !== "..") names.pop();
      else if (allowsAboveRoot) names.push(name);
    }
    return names.join("/");
  };
}
