// A container's variables, mounts and probes. Values from Secrets are named, never read.
import { count } from "./format.ts";
import type { Container, Pod, Probe, Variable, Volume } from "./kube.ts";
import { type Entry, hasContent, type Sheet } from "./sheet.ts";

export function containerSheets({ metadata: { namespace }, spec }: Pod, container: Container): Sheet[] {
  const { env = [], envFrom = [], volumeMounts = [], startupProbe, readinessProbe, livenessProbe } = container;
  const imported = envFrom.map(({ prefix = "", configMapRef, secretRef }) => [
    `${prefix}*`,
    { kind: secretRef ? "Secret" : "ConfigMap", namespace, name: (secretRef ?? configMapRef)?.name ?? "", detail: "all keys" },
  ]);
  const variables = env.map((variable) => [variable.name, sourceOfVariable(variable, namespace)]);
  const mounts = volumeMounts.map(({ name, mountPath, subPathExpr, subPath = subPathExpr, readOnly }) => {
    const volume = spec.volumes?.find((other) => other.name === name) ?? { name };
    const options = [(readOnly || volume.persistentVolumeClaim?.readOnly) && "read-only", subPath && `subpath ${subPath}`];
    return [mountPath, sourceOfVolume(volume, namespace), options.filter(Boolean).join(", ")];
  });
  const probes = Object.entries({ Startup: startupProbe, Readiness: readinessProbe, Liveness: livenessProbe }).flatMap(
    ([name, probe]) => (probe ? [[name, check(probe), timing(probe)]] : []),
  );
  return [
    { title: "Variables", columns: ["Variable", "Value"], rows: [...imported, ...variables] },
    { title: "Mounts", columns: ["Mount", "Volume", "Options"], rows: mounts },
    { title: "Probes", columns: ["Probe", "Check", "Timing"], rows: probes },
  ].filter(hasContent);
}

function sourceOfVariable({ value = "", valueFrom }: Variable, namespace?: string): Entry {
  if (!valueFrom) return value;
  const { secretKeyRef, configMapKeyRef, fieldRef, resourceFieldRef } = valueFrom;
  const key = secretKeyRef ?? configMapKeyRef;
  if (key) return { kind: secretKeyRef ? "Secret" : "ConfigMap", namespace, name: key.name, detail: `key ${key.key}` };
  return { prose: `From \`${fieldRef?.fieldPath ?? resourceFieldRef?.resource ?? JSON.stringify(valueFrom)}\`` };
}

function sourceOfVolume({ name, ...source }: Volume, namespace?: string): Entry {
  if (source.persistentVolumeClaim)
    return { kind: "PersistentVolumeClaim", namespace, name: source.persistentVolumeClaim.claimName };
  if (source.configMap) return { kind: "ConfigMap", namespace, name: source.configMap.name };
  if (source.secret) return { kind: "Secret", namespace, name: source.secret.secretName };
  return `${source.hostPath?.path ?? source.image?.reference ?? name} (${Object.keys(source).join()})`;
}

function check({ httpGet, tcpSocket, grpc, exec }: Probe): string {
  if (httpGet) return `${httpGet.scheme ?? "HTTP"} GET ${httpGet.path ?? "/"} on port ${httpGet.port}`;
  if (tcpSocket) return `TCP on port ${tcpSocket.port}`;
  return grpc ? `gRPC on port ${grpc.port}` : `Runs ${exec?.command?.join(" ")}`;
}

function timing({ initialDelaySeconds, periodSeconds, timeoutSeconds, failureThreshold }: Probe): string {
  const delay = initialDelaySeconds ? ` after ${initialDelaySeconds} s` : "";
  return `Every ${periodSeconds} s${delay}, timeout ${timeoutSeconds} s, fails after ${count(failureThreshold, "attempt")}`;
}
