// Makes certificates, so that the tests store no keys.

const crypto = require("node:crypto");

const DAY_MS = 86_400_000;

function der(tag, ...parts) {
  const body = Buffer.concat(
    parts.filter(Boolean).map((it) => Buffer.from(it)),
  );
  const { length } = body;
  const size =
    length < 128
      ? [length]
      : length < 256
        ? [0x81, length]
        : [0x82, length >> 8, length];
  return Buffer.concat([Buffer.from([tag, ...size]), body]);
}

const list = (...parts) => der(0x30, ...parts);
const id = (hex) => der(6, Buffer.from(hex, "hex"));
const extension = (number, ...parts) =>
  list(id(`551d${number}`), der(4, list(...parts)));
const subject = (name) => list(der(0x31, list(id("550403"), der(12, name))));
const day = (days) =>
  der(
    23,
    new Date(Date.now() + days * DAY_MS)
      .toISOString()
      .replace(/^..|[-T:]|\.\d+/g, ""),
  );
const host = (name) =>
  /^[\d.]+$/.test(name)
    ? der(0x87, name.split(".").map(Number))
    : der(0x82, name);

/** `cert` includes the intermediate certificates. Without `by`, it signs itself. */
exports.issue = (
  name,
  {
    by,
    isAuthority,
    isVersion1,
    isClient,
    hosts,
    permits,
    days = [-1, 1],
  } = {},
) => {
  const { publicKey, privateKey } = crypto.generateKeyPairSync("ec", {
    namedCurve: "P-256",
  });
  const key = privateKey.export({ type: "pkcs8", format: "pem" });
  const algorithm = list(id("2a8648ce3d040302"));
  const extensions = list(
    extension("13", isAuthority && der(1, [255])),
    hosts && extension("11", ...hosts.map(host)),
    permits && extension("1e", der(0xa0, list(host(permits)))),
    isClient && extension("25", id("2b06010505070302")),
  );
  const body = list(
    !isVersion1 && der(0xa0, der(2, [2])),
    der(2, [1]),
    algorithm,
    subject(by?.name ?? name),
    list(...days.map(day)),
    subject(name),
    publicKey.export({ type: "spki", format: "der" }),
    !isVersion1 && der(0xa3, extensions),
  );
  const raw = list(
    body,
    algorithm,
    der(3, [0], crypto.sign("sha256", body, by?.key ?? key)),
  );
  const pem = `-----BEGIN CERTIFICATE-----\n${raw.toString("base64").replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
  return { name, by, key, cert: pem + (by?.by ? by.cert : "") };
};
