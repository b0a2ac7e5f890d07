import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.api.model.ConfigMapBuilder;
import io.fabric8.kubernetes.api.model.Pod;
import io.fabric8.kubernetes.api.model.PodBuilder;
import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.dsl.ExecWatch;
import io.fabric8.kubernetes.client.dsl.PodResource;
import io.fabric8.kubernetes.client.dsl.Resource;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;
import io.fabric8.kubernetes.client.informers.SharedIndexInformer;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Uses fabric8 with its default settings and the kubeconfig in KUBECONFIG, and prints the outcome of each step. */
final class Main {
    private static final long TIMEOUT_SECONDS = 60;

    private Main() {}

    /** The argument is a directory for the files to upload. */
    public static void main(String[] args) throws Exception {
        try (KubernetesClient client = new KubernetesClientBuilder().build()) {
            System.out.println("kubeconfig: " + client.getConfiguration().getCurrentContext().getName());
            crud(client);
            PodResource pod = startPod(client);
            System.out.println("exec: " + exec(pod, "echo hello; exit 3"));
            upload(pod, Path.of(args[0]));
            inform(client);
            System.out.println("evict: " + pod.evict());
            pod.waitUntilCondition(found -> found == null, TIMEOUT_SECONDS, TimeUnit.SECONDS);
        }
    }

    private static Resource<ConfigMap> notes(KubernetesClient client) {
        return client.configMaps().inNamespace("default").withName("notes");
    }

    private static ConfigMap createNotes(KubernetesClient client) {
        ConfigMap wanted = new ConfigMapBuilder()
                .withNewMetadata().withNamespace("default").withName("notes").endMetadata()
                .build();
        return client.resource(wanted).create();
    }

    private static void crud(KubernetesClient client) {
        Resource<ConfigMap> notes = notes(client);
        ConfigMap created = createNotes(client);
        created.setData(Map.of("a", "1"));
        client.resource(created).update();
        notes.edit(found -> new ConfigMapBuilder(found).addToData("b", "2").build());
        Map<String, String> data = new TreeMap<>(notes.get().getData());
        notes.delete();
        System.out.println("crud: " + data + " " + notes.get());
    }

    /** Polls instead of watching, so that the steps before the informer do not depend on watches. */
    private static PodResource startPod(KubernetesClient client) throws InterruptedException {
        Pod wanted = new PodBuilder()
                .withNewMetadata().withNamespace("default").withName("shell").endMetadata()
                .withNewSpec().withTerminationGracePeriodSeconds(0L)
                .addNewContainer().withName("c").withImage("dhow.dev/toolbox").withStdin(true).endContainer()
                .endSpec()
                .build();
        client.resource(wanted).create();
        PodResource pod = client.pods().inNamespace("default").withName("shell");
        pod.waitUntilReady(60, TimeUnit.SECONDS);
        return pod;
    }

    /** Returns the output and the exit code of a script. */
    private static String exec(PodResource pod, String script) throws Exception {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        try (ExecWatch watch = pod.writingOutput(output).exec("sh", "-c", script)) {
            int code = watch.exitCode().get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            return output.toString(StandardCharsets.UTF_8).strip() + " " + code;
        }
    }

    private static void upload(PodResource pod, Path directory) throws Exception {
        Path file = Files.writeString(directory.resolve("file"), "x".repeat(300_000));
        boolean asFile = pod.file("/tmp/file").upload(file);
        boolean asStream = pod.file("/tmp/stream").upload(new ByteArrayInputStream(new byte[5]));
        boolean asDirectory = pod.dir("/tmp/dir").upload(directory);
        String size = exec(pod, "cat /tmp/file /tmp/stream /tmp/dir/file | wc -c");
        System.out.println("upload: " + asFile + " " + asStream + " " + asDirectory + " " + size);
    }

    private static void inform(KubernetesClient client) throws Exception {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        Resource<ConfigMap> notes = notes(client);
        try (SharedIndexInformer<ConfigMap> informer = notes.runnableInformer(0)) {
            informer.addEventHandler(new ResourceEventHandler<ConfigMap>() {
                @Override
                public void onAdd(ConfigMap added) {
                    events.add("added");
                }

                @Override
                public void onUpdate(ConfigMap before, ConfigMap after) {
                    events.add("updated");
                }

                @Override
                public void onDelete(ConfigMap deleted, boolean missed) {
                    events.add(missed ? "missed" : "deleted");
                }
            });
            informer.start().toCompletableFuture().get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            createNotes(client);
            notes.edit(found -> new ConfigMapBuilder(found).addToData("a", "1").build());
            notes.delete();
            StringBuilder line = new StringBuilder("informer:");
            for (int count = 0; count < 3; count++) {
                line.append(' ').append(events.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS));
            }
            System.out.println(line);
        }
    }
}
