// Parses node's command line.

const ALIASES: Record<string, string> = {
  "-C": "--conditions",
  "-e": "--eval",
  "-p": "--print",
  "-pe": "--print",
  "-r": "--require",
  "-v": "--version",
};

/** The options with a value, and the values that can be honored. */
const VALUES: Record<string, RegExp> = {
  "--conditions": /./,
  "--disable-warning": /./,
  "--dns-result-order": /^(ipv4first|ipv6first|verbatim)$/,
  "--env-file": /./,
  "--env-file-if-exists": /./,
  "--eval": /^/,
  "--import": /./,
  "--input-type": /^commonjs$/,
  "--max-http-header-size": /^\d+$/,
  "--print": /^/,
  "--require": /./,
  "--title": /^/,
  "--unhandled-rejections": /^(throw|strict|warn|warn-with-error-code|none)$/,
  "--stack-trace-limit": /^\d+$/,
  // Node.js ignores these two.
  "--es-module-specifier-resolution": /./,
  "--experimental-specifier-resolution": /./,
  // The container's memory limit takes the place of these.
  "--max-old-space-size": /^\d+$/,
  "--max-semi-space-size": /^\d+$/,
  "--gc-interval": /^\d+$/,
};

const SWITCHES = [
  /^--(version|expose-gc|preserve-symlinks(-main)?|(no-)?enable-source-maps)$/,
  /^--((no|trace)-warnings|(no|trace|throw)-deprecation|experimental-vm-modules|(no-)?experimental-require-module)$/,
  // These ask for what is the case anyway.
  /^--experimental-(modules|json-modules|fetch|top-level-await|detect-module|global-webcrypto)$/,
  /^--(harmony|jitless|optimize-for-size|no-addons|no-node-snapshot|trace-uncaught|use-(openssl|system)-ca)$/,
];

export interface Command {
  /** The long name and the value of each. */
  options: [string, string][];
  /** The file and its arguments. */
  rest: string[];
}

export function parse(words: string[]): Command {
  const options: Command["options"] = [];
  const rest = [...words];
  while (/^-./.test(rest[0] ?? "")) {
    const [given, attached] = (rest.shift() as string).split(/=(.*)/s);
    if (given === "--") break;
    const name = ALIASES[given] ?? given.replaceAll("_", "-");
    if (name in VALUES) {
      if (name === "--print" && rest[0] === "-e") rest.shift();
      const value = attached ?? rest.shift();
      if (value === undefined) throw new Error(`${given} requires an argument`);
      if (!VALUES[name].test(value))
        throw new Error(`invalid value for ${given}: ${value}`);
      options.push([name, value]);
    } else if (SWITCHES.some((pattern) => pattern.test(name)))
      options.push([name, ""]);
    else
      throw new Error(
        `the option ${given} is not supported in Dhow's Node.js runtime\n` +
          "hint: remove it from the start script, the container's command or NODE_OPTIONS",
      );
  }
  return { options, rest };
}

/** Splits `NODE_OPTIONS`, in which double quotes protect spaces. */
export function split(text: string): string[] {
  const words = text.match(/(?:"(?:\\.|[^"\\])*"|\S)+/g) ?? [];
  return words.map((word) =>
    word.replace(/"((?:\\.|[^"\\])*)"/g, (_, quoted) =>
      quoted.replace(/\\(.)/g, "$1"),
    ),
  );
}
