export type Progress = [status: number, inputLeft: number, outputLeft: number];

export class Stream {
  constructor(
    deflates: boolean,
    bits: number,
    level: number,
    memory: number,
    strategy: number,
  );
  process(flush: number, input: Uint8Array, output: Uint8Array): Progress;
  message(): string | undefined;
  setDictionary(dictionary: Uint8Array): number;
  params(level: number, strategy: number): void;
  reset(): void;
  close(): void;
}

export function crc32(bytes: Uint8Array, initial: number): number;
