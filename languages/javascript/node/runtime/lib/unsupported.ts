// The error for a part of Node.js that this runtime lacks.

export function unsupported(what: string, hint?: string): Error {
  const message = `${what} is not supported in Dhow's Node.js runtime${hint ? `: ${hint}` : ""}`;
  return Object.assign(new Error(message), {
    code: "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM",
  });
}

/** Returns a function or constructor that throws when it is used. Many libraries load more than they use. */
export function refused(what: string, hint?: string): () => never {
  return function refuse() {
    throw unsupported(what, hint);
  };
}
