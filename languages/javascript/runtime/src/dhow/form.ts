// Reads and writes the bodies of forms.

import { type Bytes, decoder, exactDecoder } from "./bytes.js";

export function parseForm(bytes: Bytes, contentType: string): FormData {
  const form = new FormData();
  const type = contentType.split(";")[0].trim().toLowerCase();
  if (type === "application/x-www-form-urlencoded") {
    new URLSearchParams(`&${decoder.decode(bytes)}`).forEach((value, name) => {
      form.append(name, value);
    });
    return form;
  }
  const boundary = parameters(contentType).get("boundary");
  if (type !== "multipart/form-data" || !boundary)
    throw new TypeError(`\`${contentType}\` is not the type of a form`);
  // The engine searches a string much faster than a loop searches bytes. This one has the same offsets.
  const text = searchable(bytes);
  const find = (needle: string, from: number): number => {
    const index = text.indexOf(needle, from);
    if (index < 0) throw new TypeError("the multipart form is incomplete");
    return index;
  };
  const delimiter = `\r\n--${boundary}`;
  let at =
    (text.startsWith(`--${boundary}`) ? -2 : find(delimiter, 0)) +
    delimiter.length;
  while (!text.startsWith("--", at)) {
    const start = find("\r\n\r\n", at) + 4;
    const end = find(delimiter, start - 2);
    addPart(
      form,
      decoder.decode(bytes.subarray(at, start)),
      bytes.subarray(start, end),
    );
    at = end + delimiter.length;
  }
  return form;
}

export function encodeForm(form: FormData): Blob {
  const boundary = `form-${crypto.randomUUID()}`;
  const quote = (text: string): string =>
    `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;
  const lines = (text: string): string => text.replace(/\r\n?|\n/g, "\r\n");
  const parts: BlobPart[] = [];
  form.forEach((value, name) => {
    parts.push(
      `--${boundary}\r\nContent-Disposition: form-data; name=${quote(lines(name))}`,
    );
    if (typeof value === "string") parts.push(`\r\n\r\n${lines(value)}\r\n`);
    else {
      const type = value.type || "application/octet-stream";
      parts.push(
        `; filename=${quote(value.name)}\r\nContent-Type: ${type}\r\n\r\n`,
        value,
        "\r\n",
      );
    }
  });
  return new Blob([...parts, `--${boundary}--\r\n`], {
    type: `multipart/form-data; boundary=${boundary}`,
  });
}

function searchable(bytes: Bytes): string {
  return new TextDecoder("latin1", { ignoreBOM: true }).decode(bytes);
}

function addPart(form: FormData, head: string, content: Bytes): void {
  const disposition = parameters(
    /\ncontent-disposition:([^\r]*)/i.exec(head)?.[1] ?? "",
  );
  const [name, file] = ["name", "filename"].map((key) =>
    disposition.get(key)?.replace(/%(22|0D|0A)/g, decodeURIComponent),
  );
  if (name === undefined)
    throw new TypeError("a part of the multipart form has no name");
  if (/\ncontent-transfer-encoding: *(base64|quoted)/i.test(head))
    throw new TypeError(
      `the form's part \`${name}\` has an unsupported transfer encoding`,
    );
  const extended = disposition.get("filename*")?.replace(/^utf-8'[^']*'/i, "");
  const filename = extended ? decodeURIComponent(extended) : file;
  const type =
    /\ncontent-type:([^\r]*)/i.exec(head)?.[1].trim() ?? "text/plain";
  form.append(
    name,
    filename === undefined
      ? exactDecoder.decode(content)
      : new File([content], filename, { type }),
  );
}

function parameters(header: string): Map<string, string> {
  const found = header.matchAll(/;\s*([\w*-]+)=(?:"([^"]*)"|([^;\s]*))/g);
  return new Map(
    Array.from(found, (match) => [
      match[1].toLowerCase(),
      match[2] ?? match[3],
    ]),
  );
}
