// The types of `src/tcp.rs`.

/** The name of an error, such as `EAGAIN`. */
type Errno = string;

export class Socket {
  constructor(handle: number);
  bind(host: string, port: number): Errno | undefined;
  listen(backlog: number): Errno | undefined;
  accept(handle: number): Socket | Errno;
  startConnect(host: string, port: number): Errno | undefined;
  finishConnect(): Errno | undefined;
  watchInput(on: boolean): void;
  read(bytesMax: number): ArrayBuffer | Errno;
  stage(bytes: Uint8Array): void;
  stageAscii(text: string): boolean;
  flush(): Errno | undefined;
  shutdown(): Errno | undefined;
  setKeepAlive(on: boolean, idleSeconds: number): Errno | undefined;
  localAddress(): [string, number] | undefined;
  remoteAddress(): [string, number] | undefined;
  close(): void;
}
