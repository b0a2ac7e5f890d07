import type { JSX } from "preact";
import { useCluster } from "../../client/cluster.ts";
import { useObjects } from "../../client/watch.ts";
import { type Ingress, type Service, selects, templateOf, type Workload } from "../../core/kube.ts";
import { KINDS, pagePath } from "../../core/resources.ts";
import { Link, Section } from "../../ui/basics.tsx";

/** Lists the Services and Ingresses through which a workload is reached. */
export function Services({ workload }: { workload: Workload }): JSX.Element | null {
  const { namespace } = workload.metadata;
  const labels = templateOf(workload)?.metadata?.labels;
  const services = useObjects<Service>(KINDS.Service, namespace).items.filter((service) => selects(service, labels));
  const ingresses = useObjects<Ingress>(KINDS.Ingress, namespace).items;
  // The node ports of a local cluster are on the address of its API.
  const { hostname } = new URL(useCluster().info.server);
  const local = ["127.0.0.1", "localhost", "[::1]"].includes(hostname);
  if (services.length === 0) return null;
  return (
    <Section title="Services">
      <ul class="card events" aria-label="Services">
        {services.map(({ metadata, spec }) => (
          <li key={metadata.uid}>
            <Link to={pagePath(KINDS.Service, metadata)} row>
              {metadata.name}
            </Link>
            <div>
              {spec.ports?.map(({ port, nodePort, protocol }) => (
                <p key={`${port}/${protocol}`}>
                  <code>{`${metadata.name}.${namespace}:${port}`}</code>
                  {nodePort && ", node port "}
                  {nodePort && local && protocol === "TCP" ? (
                    <a href={`http://${hostname}:${nodePort}/`} target="_blank" rel="noreferrer">{`${hostname}:${nodePort}`}</a>
                  ) : (
                    nodePort
                  )}
                </p>
              ))}
              {ingresses.map((ingress) => {
                const routes = routesTo(ingress, metadata.name);
                return (
                  routes.length > 0 && (
                    <p key={ingress.metadata.uid}>
                      <code>{routes.join(", ")}</code>, Ingress{" "}
                      <Link to={pagePath(KINDS.Ingress, ingress.metadata)}>{ingress.metadata.name}</Link>
                    </p>
                  )
                );
              })}
            </div>
            <span class="muted">{spec.type}</span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function routesTo({ spec }: Ingress, service: string): string[] {
  const routes = (spec.rules ?? []).flatMap(({ host = "", http }) =>
    (http?.paths ?? []).flatMap(({ path = "/", backend }) => (backend.service?.name === service ? host + path : [])),
  );
  return spec.defaultBackend?.service?.name === service ? [...routes, "default backend"] : routes;
}
