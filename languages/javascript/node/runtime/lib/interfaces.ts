// `os.networkInterfaces`. WASI has no such call, but the node lists the Pod's addresses in `/etc/hosts`.

import fs from "node:fs";

export function networkInterfaces(): object {
  const name = read("/etc/hostname").trim();
  const eth0 = read("/etc/hosts")
    .split("\n")
    .map((line) => line.split("\t"))
    .filter((words) => words.includes(name, 1))
    .map(([ip]) =>
      ip.includes(":")
        ? describe(ip, `${"ffff:".repeat(7)}ffff`, 128)
        : describe(ip, "255.255.255.255", 32),
    );
  return {
    lo: [describe("127.0.0.1", "255.0.0.0", 8)],
    ...(eth0.length > 0 && { eth0 }),
  };
}

function read(file: string): string {
  return fs.existsSync(file) ? fs.readFileSync(file, "utf8") : "";
}

function describe(address: string, netmask: string, bits: number): object {
  const family = address.includes(":") ? "IPv6" : "IPv4";
  return {
    address,
    netmask,
    family,
    mac: "00:00:00:00:00:00",
    internal: address === "127.0.0.1",
    cidr: `${address}/${bits}`,
  };
}
