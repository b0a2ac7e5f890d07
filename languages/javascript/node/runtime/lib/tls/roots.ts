// The certificates that a connection trusts if it has no option `ca`.

import fs from "node:fs";
import { blocks } from "./der.js";

const NODE_BUNDLE = "/dev/ca-bundle";

let system: Buffer[] | undefined;
let extra: Buffer[] | undefined;

export function systemRoots(): Buffer[] {
  system ??= read(process.env.SSL_CERT_FILE || NODE_BUNDLE);
  return system;
}

export function extraRoots(): Buffer[] {
  extra ??= process.env.NODE_EXTRA_CA_CERTS
    ? read(process.env.NODE_EXTRA_CA_CERTS)
    : [];
  return extra;
}

export function defaultRoots(): Buffer[] {
  return [...systemRoots(), ...extraRoots()];
}

function read(file: string): Buffer[] {
  try {
    return blocks(fs.readFileSync(file, "utf8"), "CERTIFICATE");
  } catch (error) {
    process.emitWarning(
      `Ignoring the CA certificates of \`${file}\`: ${(error as Error).message}`,
    );
    return [];
  }
}
