// Uses the Java client with the kubeconfig as knarr wrote it. The Deployment `web` serves the text "web" on port 8080.

import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.api.model.ConfigMapBuilder;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderCallbacks;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderElectionConfigBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import java.io.ByteArrayOutputStream;
import java.net.URI;
import java.nio.file.Files;
import java.time.Duration;
import java.util.Arrays;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

public class Fabric8 {
    static void check(boolean holds, String what) {
        if (!holds) throw new AssertionError(what);
        System.out.println("ok: " + what);
    }

    public static void main(String[] arguments) throws Exception {
        try (var client = new KubernetesClientBuilder().build()) {
            var maps = client.configMaps().inNamespace("default");
            var seen = maps.withName("fabric8").informOnCondition(found -> found.size() == 1);
            ConfigMap map = new ConfigMapBuilder().withNewMetadata().withName("fabric8").endMetadata()
                .addToData("a", "b").build();
            maps.resource(map).serverSideApply();
            check(seen.get(2, TimeUnit.MINUTES).get(0).getData().get("a").equals("b"), "apply, informer");

            var pods = client.pods().inNamespace("default");
            var pod = pods.resource(pods.withLabel("app", "web").list().getItems().get(0));
            check(pod.getLog().contains("started"), "log");

            var output = new ByteArrayOutputStream();
            try (var exec = pod.writingOutput(output).exec("sh", "-c", "echo out; exit 3")) {
                check(exec.exitCode().get(2, TimeUnit.MINUTES) == 3 && output.toString().equals("out\n"), "exec");
            }

            var content = new byte[300_000];
            new Random(1).nextBytes(content);
            var file = Files.write(Files.createTempFile("upload", ""), content);
            check(pod.file("/tmp/uploaded").upload(file), "upload");
            Files.delete(file);
            try (var download = pod.file("/tmp/uploaded").read()) {
                check(Arrays.equals(download.readAllBytes(), content), "download");
            }

            try (var forward = pod.portForward(8080);
                 var page = URI.create("http://127.0.0.1:" + forward.getLocalPort()).toURL().openStream()) {
                check(new String(page.readAllBytes()).equals("web\n"), "port-forward");
            }

            var leading = new CompletableFuture<Boolean>();
            var election = client.leaderElector().withConfig(new LeaderElectionConfigBuilder()
                .withName("fabric8").withLock(new LeaseLock("default", "fabric8", "one"))
                .withLeaseDuration(Duration.ofSeconds(90)).withRenewDeadline(Duration.ofSeconds(60))
                .withRetryPeriod(Duration.ofSeconds(1))
                .withLeaderCallbacks(new LeaderCallbacks(() -> leading.complete(true), () -> {}, leader -> {}))
                .build()).build().start();
            check(leading.get(2, TimeUnit.MINUTES), "leader election");
            election.cancel(true);
        }
    }
}
