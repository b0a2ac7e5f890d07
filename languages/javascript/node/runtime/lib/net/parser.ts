// Node's binding of llhttp.

import { Buffer } from "node:buffer";
import process from "node:process";
import { type Context, getContext, setContext } from "../native/engine.js";
import { type Event, type Head, Parser } from "../native/llhttp.js";

const HTTP =
  "DELETE GET HEAD POST PUT CONNECT OPTIONS TRACE COPY LOCK MKCOL MOVE PROPFIND PROPPATCH SEARCH UNLOCK BIND REBIND " +
  "UNBIND ACL REPORT MKACTIVITY CHECKOUT MERGE M-SEARCH NOTIFY SUBSCRIBE UNSUBSCRIBE PATCH PURGE MKCALENDAR LINK " +
  "UNLINK SOURCE";
const RTSP =
  "DESCRIBE ANNOUNCE SETUP PLAY PAUSE TEARDOWN GET_PARAMETER SET_PARAMETER REDIRECT RECORD FLUSH";

export const methods = `${HTTP} QUERY`.split(" ");
/** The index is llhttp's number. */
export const allMethods = `${HTTP} PRI ${RTSP} QUERY`.split(" ");

const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(" ");
export const maxHeaderSize = Number(
  /.*--max[-_]http[-_]header[-_]size[= ](\d+)/.exec(flags)?.[1] ?? 16 << 10,
);

const EMPTY = Buffer.alloc(0);

/** What the callback for a head returns if no body follows, or another protocol. */
const [NO_BODY, UPGRADE] = [1, 2];

export class HTTPParser {
  static REQUEST = 1;
  static RESPONSE = 2;
  static kLenientNone = 0;
  static kLenientAll = 0x3ff;
  static kOnMessageBegin = 0;
  static kOnHeaders = 1;
  static kOnHeadersComplete = 2;
  static kOnBody = 3;
  static kOnMessageComplete = 4;
  static kOnExecute = 5;
  static kOnTimeout = 6;

  [callback: number]: ((...args: unknown[]) => unknown) | undefined;

  #native?: Parser;
  #kind = 0;
  #context: Context;
  /** What a listener enters with `enterWith` lasts until the next message. */
  #messageContext: Context;

  initialize(
    kind: number,
    _resource: object,
    headerBytesMax = 0,
    lenientFlags = 0,
  ): void {
    this.#native = new Parser(
      kind,
      headerBytesMax || maxHeaderSize,
      lenientFlags,
    );
    this.#kind = kind;
    this.#context = getContext();
  }

  /** Returns the number of bytes that belong to HTTP. */
  execute(data: Buffer): number | Error {
    if (!this.#native) return parseError(0, "HPE_JS_EXCEPTION", "JS Exception");
    return this.#dispatch(this.#native.execute(data, 0), data);
  }

  finish(): Error | undefined {
    const result = this.#dispatch(this.#native?.finish() ?? [], EMPTY);
    return typeof result === "number" ? undefined : result;
  }

  getCurrentBuffer(): Buffer {
    return EMPTY;
  }

  remove(): void {
    this.#native = this.#context = this.#messageContext = undefined;
  }

  free(): void {}

  close(): void {}

  #dispatch(events: Event[], data: Buffer): number | Error {
    const native = this.#native;
    const outer = getContext();
    setContext(this.#messageContext);
    try {
      // A callback may hand this object to another connection.
      for (
        let index = 0;
        index < events.length && native && native === this.#native;
        index++
      ) {
        const event = events[index];
        switch (event[0]) {
          case "begin":
            setContext(this.#context);
            this[HTTPParser.kOnMessageBegin]?.();
            break;
          case "head":
            this.#head(native, event);
            events = native.execute(data, event[1]);
            index = -1;
            break;
          case "body":
            this[HTTPParser.kOnBody]?.(data.subarray(event[1], event[2]));
            break;
          case "end":
            if (event[1].length > 0)
              this[HTTPParser.kOnHeaders]?.(event[1], "");
            this[HTTPParser.kOnMessageComplete]?.();
            break;
          case "upgrade":
            return event[1];
          case "error":
            return parseError(event[1], event[2], event[3]);
        }
      }
      return data.length;
    } catch (error) {
      // The rest of the data is lost, so later data could be taken for a new message.
      if (native === this.#native) this.remove();
      throw error;
    } finally {
      if (native === this.#native) this.#messageContext = getContext();
      setContext(outer);
    }
  }

  #head(native: Parser, head: Head): void {
    const {
      2: major,
      3: minor,
      4: fields,
      5: number,
      6: line,
      7: upgrade,
      8: keepAlive,
    } = head;
    const callback = HTTPParser.kOnHeadersComplete;
    const next =
      this.#kind === HTTPParser.REQUEST
        ? this[callback]?.(
            major,
            minor,
            fields,
            number,
            line,
            undefined,
            undefined,
            upgrade,
            keepAlive,
          )
        : this[callback]?.(
            major,
            minor,
            fields,
            undefined,
            "",
            number,
            line,
            upgrade,
            keepAlive,
          );
    if (next === NO_BODY || next === UPGRADE) native.skipBody();
    if (next === UPGRADE) native.upgrade();
  }
}

function parseError(bytesParsed: number, code: string, reason: string): Error {
  return Object.assign(new Error("Parse Error"), { bytesParsed, code, reason });
}
