// Compares the adapter's web APIs with those of Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeForm, parseForm } from "../../runtime/src/dhow/form.ts";
import { Headers as OwnHeaders } from "../../runtime/src/dhow/headers.ts";

test("headers are sorted, joined and copied alike", () => {
  const observe = (Class) => {
    const original = new Class({ Z: " \ta b\r\n", Gone: 1, Empty: "" });
    const copy = new Class(original);
    for (const name of ["Z", "Cookie", "Set-Cookie"]) {
      copy.append(name, "a=1");
      copy.append(name.toLowerCase(), "\u00a0b=2");
    }
    copy.delete("GONE");
    return [[...original], [...copy], copy.getSetCookie(), copy.get("gone")];
  };
  assert.deepEqual(observe(OwnHeaders), observe(Headers));
});

test("the same headers are invalid", () => {
  for (const pair of [
    ["", "a"],
    ["a b", "c"],
    ["a", "b\nc"],
    ["a", "\0"],
    ["a", "€"],
    ["a"],
  ])
    for (const Class of [OwnHeaders, Headers])
      assert.throws(() => new Class([pair]), TypeError, `${pair}`);
});

const contents = (form) =>
  Promise.all(
    [...form].map(async ([name, value]) =>
      typeof value === "string"
        ? [name, value]
        : [name, value.name, value.type, await value.arrayBuffer()],
    ),
  );

function sample() {
  const form = new FormData();
  form.append('a "b"', "é\nline");
  form.append("twice", "");
  form.append(
    "twice",
    new File([Uint8Array.of(0, 13, 10, 45, 45, 255)], "a; b.bin"),
  );
  return form;
}

test("forms are read alike", async () => {
  for (const body of [sample(), new URLSearchParams("a=b+c&a=%C3%A9&d")]) {
    const native = new Response(body);
    const bytes = new Uint8Array(await native.clone().arrayBuffer());
    const own = parseForm(bytes, native.headers.get("content-type"));
    assert.deepEqual(
      await contents(own),
      await contents(await native.formData()),
    );
  }
});

test("forms are written alike", async () => {
  const read = async (body) => contents(await new Response(body).formData());
  assert.deepEqual(await read(encodeForm(sample())), await read(sample()));
});
