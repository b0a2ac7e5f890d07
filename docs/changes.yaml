# The changes between releases that can affect a user. `cargo xtask docs` makes the notes of upgrade.md and
# upgrade-older.md from this table, and the checks with which `dhow status` names the objects that an upgrade affects.
#
# Changes are grouped by the first release that has them, and by the topic that a marker in one of those pages names.
#
#   if      Optional: the users to whom it applies. With it, the change is a row of a table, and otherwise a list item.
#   note    The change and the action that it needs, in Markdown.
#   check   Absent if the API cannot show the case, or if the change applies to all users.
#     detector  A function of control/core/diagnosis/src/rules/upgrade/detectors.rs.
#     kinds     The kinds of objects that it is given.
#     effect    The cause that `dhow status` prints. Only this text and the next one are in the binary.
#     next      The next step that it prints.

"0.7":
  files:
    - if: A program that takes its first preopened directory for its first volume, as Zig and AssemblyScript programs do
      note: >-
        It [keeps its files there](reference/files.md#the-working-directory), but the names of `/` show too. Set
        `workingDir` to that volume
    - if: A program that opens an SQLite database of its image through the node
      note: >-
        The container now gets a writable copy, which counts toward its limit of `ephemeral-storage`. If it only reads,
        set `readOnlyRootFilesystem` to avoid the copy
    - if: A Rust or C program with a `workingDir`
      note: >-
        [New files now go there](reference/files.md#the-working-directory) instead of `/`
    - if: A program that relies on a preopened directory to reject paths with `..` from its users
      note: >-
        `..` and links now cross mounts, as on Linux. Open the directory itself (`.`), and resolve the paths in that
        descriptor, which still confines them. Build [static sites](develop/static-sites.md) again if they have a volume
        mounted inside the site
    - if: A container that must not write to its image
      note: >-
        Set `readOnlyRootFilesystem`. Such writes, like those to a read-only mount, now fail with `EROFS` instead of
        `EPERM`
    - if: A Python program with `readOnlyRootFilesystem` that lists `.`
      note: It now gets `/` instead of its project. Build it again
    - if: A program that copies the file of an open SQLite database
      note: >-
        Opening the file now [fails with `EBUSY`](reference/databases.md#differences-from-plain-sqlite) where the copy
        would lack commits. Use `VACUUM INTO`

  containers:
    - if: >-
        A `command` of the form `FILE#FUNCTION`, or one that names an existing `.wasm` file other than the image's
        program
      note: >-
        Dhow no longer runs `main` instead: it [calls the function](reference/containers.md#call-another-function), or
        refuses the file
      check:
        detector: names_function
        kinds: [Deployment, StatefulSet, DaemonSet, CronJob]
        effect: Its `command` names a function after `#`, which is called instead of `main`.
        next: Remove the name if `main` must run.
    - if: A manifest for a containerd shim
      note: >-
        Its [port and settings](reference/shims.md) now apply, including `SPIN_COMPONENTS_TO_RETAIN`, and `API_KEY` in
        `env` or `envFrom` replaces the default of Spin's variable `api_key`. Port 8080 is still served
      check:
        detector: retains_components
        kinds: [Deployment, StatefulSet, DaemonSet]
        effect: Only the components that `SPIN_COMPONENTS_TO_RETAIN` names keep running.
        next: Remove the variable if all components must run.
    - if: >-
        A sidecar beside such a handler that declares some of its ports, or opens the port of the handler's address
        variable
      note: Declare all its ports, or the handler [may take](reference/shims.md#ports) 80 or that port
    - if: An image whose layer is a bare `.wasm` file, with `ENTRYPOINT`, `CMD`, `ENV` or `WORKDIR`
      note: >-
        They [apply](reference/shims.md#other-settings) once a node pulls the image. If the Pod's `args` repeat the
        arguments of `ENTRYPOINT`, also give it `command: ["/app.wasm"]`, which works on all nodes
    - if: A server on its own socket that does not handle the stop notice
      note: >-
        It now [runs until its HTTP/1 requests have finished](reference/containers.md#stopping), within its grace
        period, instead of being terminated at once
    - if: A handler that keeps running after its response
      note: >-
        It now [has 10 minutes](reference/containers.md#work-after-the-response), whatever its client does, and counts
        as failed if it is terminated. Lower `dhow.dev/handler-timeout` if such handlers hang
    - if: An MQTT trigger with a shared subscription
      note: >-
        A deleted Pod now [leaves the group](reference/spin.md#shared-subscriptions), and may wait for its successor
        first. To keep the messages of a group while it has no consumer, scale its workload to zero instead of deleting
        it. `dhow status` reports [sessions that earlier Pods left in a group](reference/spin.md#stranded-sessions)
    - if: >-
        An Ingress client that closes its side of the connection more than a second after its request, or then gets
        nothing for 30 s
      note: The proxy now [takes it for gone](reference/ingress.md#request-ids-access-log-and-hsts)
    - if: >-
        The ConfigMap of ingress-nginx in the cluster, with `global-auth-url` or [another access
        restriction](reference/ingress-nginx.md#access-restrictions-in-the-configmap)
      note: >-
        Upgraded nodes deny all requests to the Ingresses of the class `nginx` that do not override it. Before you
        upgrade, give them their own annotations and remove the key

  projects:
    - if: A project with a `.dockerignore`
      note: >-
        It builds as before, with a warning that names the packed files which [Docker would leave
        out](reference/development.md#files-that-docker-ignores), and the line to add
    - if: A script that runs `dhow deploy` or `dhow run` for a workload without a readiness probe
      note: >-
        The command now [watches a new Pod while it loads](reference/development.md#dhow-deploy), for up to 60 s, and
        fails if the Pod crashes meanwhile
    - if: A script that runs `dhow doctor`
      note: A program that [exits by itself](reference/development.md#the-start) now gives the exit code 3 instead of 1
    - if: A JavaScript handler that uses `crypto.subtle`
      note: >-
        Build it again. In a build of 0.6 or earlier, a rare call on a short input reads wrong bytes, so that a valid
        signature is refused or a digest is wrong
    - if: A Python project without `[app]`
      note: After `dhow refresh`, it starts in its `workingDir`
    - if: >-
        A Python program with a `try` around the import of a module that imports `ctypes`, `lzma` or another [missing
        module](reference/python.md#differences-from-native-python), but calls it only later
      note: In a new build, the import succeeds and the call raises `OSError`. Catch that too
    - if: A Python program that reads asyncio's `peercert`, or has a fallback for a missing `os.chown`
      note: >-
        In a new build, the first raises `SSLError` instead of giving `None`, and `chown` to another user than 1 raises
        `PermissionError`. Catch those errors
    - if: A Python program that uses `~`
      note: >-
        In a new build, `HOME` is `/` unless you set it. Earlier builds kept such files in a folder named `~` in the
        working directory; set `HOME` to it
    - if: A Go program that mounts `/etc/localtime`
      note: In a new build, its local time follows that file if `TZ` is not set
    - if: A Node.js program that uses Diffie-Hellman, DSA, SHAKE, or P-521, X25519 or `rsa-pss` keys
      note: >-
        In a new build, these [throw](reference/nodejs.md), because only tested algorithms are allowed. Existing images
        are unchanged
    - if: A Node.js program that calls `chown` with an owner other than 0
      note: In a new build, the call fails with `EPERM` instead of doing nothing. Remove it
    - if: A Python program with `TZ`, or Django with a `TIME_ZONE` other than UTC (the default is `America/Chicago`)
      note: >-
        A new build [uses that zone](reference/python.md#local-time) for local time, as on Linux. With `USE_TZ = False`,
        the times that earlier builds have stored are in UTC: convert them, or set `TIME_ZONE = "UTC"`
    - if: A Python program whose source or database has a table for full-text search or an R-tree
      note: >-
        In a new build, `sqlite3` [uses the node's
        SQLite](reference/databases.md#full-text-search-and-r-trees-in-python), which limits SQL functions in Python
    - if: A project that is in no Git repository, or whose whole folder Git ignores
      note: >-
        Builds now also leave out [the files that your global ignore file or `.git/info/exclude`
        names](reference/development.md#files-that-git-ignores), and list them
    - if: >-
        Node.js programs, and Go or Python programs that lock files, which includes Django with uploads or a file cache
      note: >-
        Upgrade the agents before you build again. On older ones, a new Node.js build does not start, and a lock fails.
        Both say why
    - if: >-
        A Python project whose settings or lock file name a source for a package, such as a member of a workspace or a
        private index
      note: >-
        Build it again. **Earlier builds could take a package of the same name from the default index.** A [kind of
        source](reference/python.md#packages) that the build does not know now stops it
    - if: >-
        A Node.js project that uses Yarn 4 and has an outdated lock file, or that depends on a local package outside the
        project
      note: The build now fails. Update the lock file, or move the package into the project

  rollouts:
    - if: Alerts or charts on `dhow_traffic_*` or `dhow_container_http_*`
      note: >-
        A request is now [counted when it ends](reference/metrics.md#outcomes). Cut and unread requests are failures,
        and those whose client left have their own counters. That includes a handler that is terminated while it only
        waits, so alert on `dhow_traffic_abandoned_total` if your program has no long polls
    - if: A release that stops listening on all the ports that a container declares
      note: >-
        A rollout in [waves](reference/waves.md#the-gate) or [steps](reference/workloads.md#progressive-rollouts) now
        waits for the listener, and fails at its time limit. Remove the ports
    - if: A Deployment with rollout steps
      note: >-
        It now also rolls back if the work of only the new Pods [fails](reference/status.md#when-work-fails). Give a
        readiness probe to a server that needs more than a minute to listen
      check:
        detector: has_rollout_steps
        kinds: [Deployment]
        effect: A rollout step waits until the new Pods listen, and rolls back if only their work fails.
        next: Give a readiness probe to a server that needs more than a minute to listen.
    - if: A Deployment of a large command, such as a Go server, that keeps state in memory or must not run twice
      note: >-
        A Pod that has started from quick code is now [replaced once](reference/images.md#replacing-pods-on-quick-code),
        within its first hour. To keep it, annotate the template with
        `cluster-autoscaler.kubernetes.io/safe-to-evict: "false"`
    - if: A script that deletes or rewrites all ConfigMaps or Secrets of a namespace
      note: >-
        The API now refuses that for the [pinned objects](reference/waves.md#pinned-objects) of a DaemonSet with waves.
        Skip them, or delete the DaemonSet first
    - if: A DaemonSet with waves whose image you push again under the same tag
      note: >-
        A restarted or replaced Pod no longer gets the new image past the waves, because [revisions pin their
        images](reference/waves.md#images). Run `dhow rollout restart`
      check:
        detector: pulls_tag_in_waves
        kinds: [DaemonSet]
        effect: A restarted or replaced Pod keeps its image when the tag moves.
        next: To roll out a new image under the same tag, run `dhow rollout restart`.
    - if: A procedure that restores a backup to take a release back
      note: >-
        The devices of Sites now [keep their DaemonSets' Pods](operate/backup.md#decide-what-the-devices-run). Add `dhow
        rollout restart`
    - note: >-
        `dhow status` now warns about [workloads that could not start again](reference/status.md#starting-again) and
        namespaces near their image limit, so `dhow status --check` can exit with 4 where it exited with 0. `dhow image
        remove` prints a warning for an image that is in use, and still removes it.

  nodes:
    - if: A node whose hard limit on open files is below 40,000, or 70,000 for `dhow up`
      note: >-
        It now [offers fewer Pods with commands](internals/node-capacity.md#file-descriptors), and keeps those that it
        has. Raise the limit if you need more
    - if: A script that restarts `dhow-up` or `dhow-agent`
      note: >-
        `systemctl restart` can now take up to 180 s, while the node [keeps
        serving](reference/workloads.md#restarting-an-agent)
    - if: An agent whose node name another machine takes over
      note: It now [stops its Pods and exits](reference/clusters.md#refused-machines)
    - if: An alert or audit rule that expects status 200 for the writes of nodes
      note: Their patches of their Lease and Node status now get 204, without a response object
    - if: A cluster with several nodes that have a compiler
      note: >-
        Control nodes now [compile large programs for them](reference/images.md#where-programs-are-compiled), which
        takes their memory and up to 4 GiB of their disk. Give the nodes `--compile here` to prevent that
    - if: A program that embeds a node
      note: It needs Rust 1.100
    - if: A program that embeds a node and discards the `Node`, as in `Node::start(config).await?;`
      note: >-
        Its Pods kept running without the lock on the data directory. [Dropping a
        node](reference/embedding.md#the-builder) now stops them, so keep it in a variable. The compiler warns about
        such a statement, but not about `let _ =`
    - if: A program that embeds a node, and needs `serde_json`'s features `preserve_order` or `arbitrary_precision`
      note: >-
        `dhow-node` no longer turns them on for your program. Enable them in your `Cargo.toml`
    - note: >-
        A backup now saves a volume with [damaged files](reference/backup.md#damaged-claims), names them, and exits with
        status 1. A `dhow backup` to a control node's own disk no longer ends the note `NoBackupElsewhere`. Automatic
        uploads add an object `TIME.dhow-backup.summary` beside each backup, so a script that takes the bucket's last
        object must skip those.
    - note: >-
        Each node now [reads all its data once a day](reference/storage.md#the-scrub) to find damage; `--scrub-period`
        changes that. A snapshot that was taken and is no longer usable is now the warning `SnapshotUnavailable` in
        `dhow status`, instead of the error `SnapshotFailed`.

  yaml:
    - if: A client that sends YAML with merge keys (`<<`) to the API, without converting it as `kubectl` does
      note: >-
        The API now applies the merged fields, which it dropped. Check them before the next write, because they can add
        limits and replace Pods
    - if: >-
        Such a client, and an unquoted key such as `y` or `on`, or in a string field an unquoted number that starts with
        0 or contains `_`
      note: The API now reads it as `kubectl` does, so the key becomes `true` and the value is a number. Quote it
    - if: A manifest or Compose file with `{key:}`, an unquoted `[::1]`, or a dot in the name of an anchor
      note: >-
        `dhow` now refuses it, because `kubectl` refuses or misreads it. Write `{key: }`, quote the address, or rename
        the anchor
    - if: >-
        A manifest or Compose file with a tab at the start of a comment line, a blank line or a block of text, or with
        an unescaped control character
      note: >-
        `dhow` now refuses it, as `kubectl` does. Remove the tab, or write the text in double quotes, with escapes

  servers:
    - if: Registry settings for Docker Hub, or for a host that images spell in another letter case
      note: >-
        An entry now covers every spelling of its name, including Docker Hub's other host names and images without
        `library/`. Its `signatureKeys` therefore apply to more images. Its login is now sent to Docker Hub, so check
        it: a wrong password also fails the pulls of public images
    - if: >-
        `AWS_CA_BUNDLE` with backups to S3, or `OTEL_EXPORTER_OTLP_CERTIFICATE`
      note: The variable was ignored, and its file now replaces the system's CAs. Check that it has the server's CA
    - if: >-
        `--authentication-config`
      note: An edit of the file now takes effect without a restart

"0.6":
  builds:
    - if: Secrets in files that Git ignores, inside a project's folder
      note: >-
        **Images that earlier versions built may contain these files.** Build the images again, and replace the secrets.
        In a Python project without `[app]`, run `dhow refresh` first
    - if: A program or static site that needs files that Git ignores
      note: >-
        Builds now [leave such files out](reference/development.md#files-that-git-ignores). The build prints the line
        that includes them again. Add that line to the project
    - if: An image with [several programs](reference/containers.md#several-programs-in-an-image)
      note: >-
        Upgrade the agents before you use it. **Agents up to 0.5 run the image's main program instead of the one that
        you name,** without a warning
    - if: A script that runs `dhow doctor`
      note: >-
        The command now [builds and starts the project](reference/development.md#dhow-doctor), and gives a verdict for
        every kind of project. Run it only on code that you trust, and allow more time for it
    - if: A script that runs `.dhow/go/build.go` or `.dhow/build.py` without `dhow build`, or in a copy of the project
      note: >-
        Make your script the project's build `command`, and run it in the project's own folder. Otherwise the build
        warns, and packs the files that `dhow build` last selected
    - if: >-
        A Python `[app]` that has its own build `command` and no `entry`, and includes only files from its output folder
      note: Set `entry`. Otherwise the project is now built as a static site
    - if: A Python project with both a `pyproject.toml` and a `requirements.txt` that pins its dependencies
      note: >-
        The build now [uses the versions in `requirements.txt`](reference/python.md#packages), so check that they are
        the ones that you want
    - if: A Go `[app]` with `wasip1`-specific code that uses the package `syscall`
      note: >-
        The package's constants and types are now [those of Linux](develop/languages/go.md#code-for-linux), for example
        `Dirent` and the size and mode in `Stat_t`. Adapt the code if it no longer compiles
    - note: >-
        Compose now copies a bind mount that contains a `.env` file into a Secret. Earlier versions used a ConfigMap,
        which users with the role `view` could read.

  sqlite:
    - if: SQLite databases on devices that you update with `dhow fleet update`
      note: >-
        [Finalize the update](reference/agent-updates.md#new-formats) once you are sure that you will not roll it back.
        Until then, the databases stay in the locations, and keep the log format, that 0.5 uses
    - if: A migration that rebuilds a table (create, copy, drop and rename)
      note: >-
        Upgrade the agents before you deploy it. **When the old table is dropped, agents up to 0.5 delete the rows that
        refer to it with `ON DELETE CASCADE`**
    - if: A migration that drops a table to which other rows refer, and that an existing database has not applied yet
      note: >-
        `DROP TABLE` now keeps the rows that refer to the table, so delete those rows in the same migration file.
        Otherwise the migration fails. If it recreates the rows that they refer to, it succeeds and keeps them
    - if: A Python `[app]` with SQLite
      note: >-
        Upgrade the agents before you build again. New builds use [Python's own
        SQLite](develop/languages/python.md#sqlite), which reads the existing data, but **has no WAL mode**. It waits 5
        s for a lock unless you set `timeout`. If the program keeps connections open, as SQLAlchemy does, scale it to
        zero before you deploy the first new build. Otherwise the old Pod locks out the new Pod and its migration Job
    - if: >-
        A Python program, or another user of the interface `dhow:sqlite`, that relies on foreign keys without turning
        them on
      note: >-
        Foreign keys are now off by default, as in native SQLite. This also applies to existing images. Run `PRAGMA
        foreign_keys = ON` on each connection. Django and Spin's interfaces are not affected
      check:
        detector: has_default_volume
        kinds: [Deployment, StatefulSet, DaemonSet, CronJob]
        effect: If it uses SQLite from Python or through `dhow:sqlite`, foreign keys are no longer enforced by default.
        next: >-
          Before the upgrade, run `PRAGMA foreign_keys = ON` on each connection. Django and Spin applications need no
          change.
    - if: A Go `[app]` with SQLite
      note: >-
        Like native Go programs, new builds do not create a database if you open it with `mode=rw` or `mode=ro`, or in a
        folder that does not exist in the volume. Create the folder with `os.MkdirAll` first. Existing databases are
        still found

  mqtt:
    - if: An MQTT trigger whose broker cannot queue 75 s of messages
      note: >-
        **A failing message now holds up later messages for 75 s** instead of 1.5 s, and by default Mosquitto drops
        messages once 1,000 are queued. Raise the broker's limit. Alternatively, add
        [`set_aside_after_secs=0`](reference/spin.md#mqtt-trigger) to the broker's address, but only after you have
        upgraded the agents, because older agents refuse it
      check:
        detector: names_mqtt_broker
        kinds: [Deployment, StatefulSet, DaemonSet]
        effect: >-
          A failing MQTT message holds up later ones for 75 s, and a publisher shares its trigger's connection or
          resumes its session.
        next: Check that the broker can queue 75 s of messages, and that the trigger's client ID may publish.
    - if: A publisher with a `client_id`, and a broker that refuses persistent sessions
      note: Add `clean_session=true`. Without it, a publisher now first tries to resume its session
    - if: A broker whose permissions depend on client IDs
      note: >-
        Allow the trigger's client ID to publish. A publisher now [uses the trigger's
        connection](reference/spin.md#publishing-at-the-triggers-broker) if it has the same login, and either the same
        `client_id` or none
    - note: >-
        Client IDs stay the same in an upgraded cluster. In a newly created cluster, they end in a suffix, which a
        broker that checks IDs must allow.
    - note: >-
        Nodes now report the [MQTT sessions](reference/spin.md#sessions) and the set-aside messages that their former
        Pods have left behind, including those from before the upgrade.

  devices:
    - if: A DaemonSet that is [rolled out in waves](reference/waves.md)
      note: >-
        A change to its ConfigMaps or Secrets now [replaces its Pods in waves](reference/waves.md#configuration), even
        if the Pod template is unchanged. If an object must reach running Pods at once, as a certificate must, annotate
        it with `dhow.dev/waves: "false"`
      check:
        detector: has_configuration_in_waves
        kinds: [DaemonSet]
        effect: A change to its ConfigMaps or Secrets replaces its Pods in waves.
        next: >-
          Give the annotation `dhow.dev/waves: "false"` to each object that must reach running Pods at once.
    - if: Such a DaemonSet with [ConfigMaps or Secrets for each device](reference/per-device.md)
      note: >-
        Dhow now pins each of these objects, so allow for the pinned objects in your quota. Then run `dhow rollout
        restart` once
    - if: Rollouts in waves, and nodes without a Site
      note: >-
        These nodes are now updated one at a time, with the rollout's pause between them. To go faster, raise
        [`nodesPerSite`](reference/waves.md#settings)
      check:
        detector: updates_nodes_without_site
        kinds: [DaemonSet, AgentUpdate]
        effect: The nodes without a Site are updated one at a time, with a pause between them.
        next: To go faster, raise the rollout's `nodesPerSite`.
    - if: A `maxFailures` that you raised to tolerate broken or switched-off devices
      note: >-
        You can lower it again. A device that [was already broken, or that has shut down
        cleanly](reference/waves.md#the-gate), no longer halts a rollout
    - if: >-
        [Small agents](reference/small-devices.md) and `replicated` claims
      note: >-
        The small agent now supports backups and replication, so Dhow [can place copies of volumes on
        it](reference/replicated-volumes.md#placement). If you roll such an agent back to 0.5, it cannot serve those
        copies. Taint the devices that must hold no copies, or give the StorageClass a `nodeSelector`
      check:
        detector: may_reach_small_agent
        kinds: [PersistentVolumeClaim]
        effect: An upgraded small agent can get a copy of it.
        next: Taint the devices that must hold no copies.
    - note: >-
        A rolling update of a large command, such as a Go server, now takes longer, because it [waits until the
        optimized code is compiled](reference/images.md#quick-code). Older agents do not wait, and do not report that a
        Pod runs unoptimized (quick) code.

  monitoring:
    - note: >-
        Upgraded agents also [measure the requests of servers that listen on their own
        sockets](reference/metrics.md#what-is-measured). Failed requests of such a server now cause problems in `dhow
        status`, and halt rollouts. **Its autoscaler also begins to act**, and may scale it to zero. A request to a
        `hostPort` does not wake a workload from zero.
      check:
        detector: scales_by_requests
        kinds: [HorizontalPodAutoscaler]
        effect: >-
          If its target listens on its own sockets, it begins to scale that target by its requests, down to
          `minReplicas`.
        next: Check its limits. A request to a `hostPort` does not wake a workload from zero.
    - note: >-
        [Some problems have a new severity](reference/status.md#when-work-fails), which changes the alerts that fire. An
        unready Pod is an error if it belongs to a DaemonSet or has a `hostPort`. Rare proxy errors, a Job's retry, and
        an unused workload at zero replicas are only notes. `ProxyErrors` is at most a warning until the node's agent is
        upgraded.
    - note: >-
        Request metrics no longer count probes, events, or a Pod's requests to itself. A handler behind a sidecar proxy
        is therefore measured at that proxy. Where requests are not measured, the series are now absent instead of 0.
        The statuses 501 and 505 do not count as failures in any metric.
    - note: Once a node's agent is upgraded, probes no longer count as refused connections.
    - note: While the cluster has no leader, `/metrics/problems` responds with 503, which fires the alert `DhowAPIDown`.

  other:
    - note: >-
        `dhow up` now writes a daily backup to its data directory, as `dhow server` does.
    - note: >-
        `dhow status` lists claims as not backed up until you take the first backup with volumes after the upgrade.
    - note: >-
        `dhow backup --skip-unavailable` now reads the backup that it replaces, and keeps that backup's copies of the
        volumes that it has to skip.
    - note: >-
        Automatic uploads fetch the volumes of offline nodes later, as [late copies](reference/backup.md#offline-nodes).
        Only `dhow restore` of 0.6 finds these copies.
    - note: >-
        Writes to [`/dev/stdout` and `/dev/stderr`](reference/containers.md#devices) now go to the container's log
        instead of a file.
    - note: The API reports Kubernetes 1.37.

"0.5":
  general:
    - if: MQTT triggers
      note: See [MQTT triggers of 0.4](#mqtt-triggers-of-04)
    - if: Rollouts in waves, or `dhow fleet update`
      note: See [Fleets of 0.4](#fleets-of-04)
    - if: >-
        `HTTPS_PROXY` on an agent
      note: >-
        Programs now try the proxy when a direct connection fails. List the hosts that they must not reach through the
        proxy in `NO_PROXY`
    - if: A firewall
      note: >-
        Check its rules. A node with an IPv6 address now also opens its [ports](reference/networking.md) on the IPv4
        address of the same interface. Pods can now reach a [network that is attached to their
        node](reference/networking.md#address-ranges) even if it lies within the cluster's ranges, unless an egress
        policy forbids it
    - if: The small agent
      note: >-
        The download is larger, because the small agent now includes SQLite and the other services. The former build is
        now called the slim agent, and the install script's `--slim` installs it. Only `dhow fleet push` of 0.5 or later
        uploads the slim agent
    - if: The Helm chart
      note: >-
        Do not add `nameOverride` or `fullnameOverride` to an existing release. Agents now request as much memory as
        their limit, so if you raised only the limit, also set `agent.resources.requests.memory`
    - if: A hardened cluster without an address pool for LoadBalancer Services
      note: >-
        These Services now list only [ingress nodes](reference/hardening.md#trusted-nodes) in their status, so label at
        least one node as such
    - if: The Ingress annotation `from-to-www-redirect`
      note: >-
        The Ingress now also owns the host name from which it redirects. Check that no other namespace uses that name
    - if: Scripts that authenticate with a node's certificate
      note: >-
        A node can now write only [what agents write](reference/limits-appendix.md#writes-of-a-node). Use another identity for
        anything else
    - if: API objects that take an eighth of a control node's memory
      note: >-
        There is now a [limit on stored objects](reference/limits.md#stored-objects). Above it, objects can only shrink
        or be deleted. Add memory, or raise `--store-limit`
    - if: Go programs that use relative paths into their first mount
      note: >-
        Set `workingDir` to that mount. Go programs now [start in `/`](reference/files.md#the-working-directory). If
        such a program looks for its data in the wrong place, its Pod gets the event `AmbiguousWorkingDir`, and the
        files that it creates there are lost when the container ends
    - if: An HTTP handler whose container has a `command`
      note: >-
        If the program also exports `wasi:cli/run`, the node [now runs that function](reference/containers.md#command).
        Remove the `command` to keep it a handler
    - if: Your own type parsers for `pg` in a JavaScript project
      note: After `dhow refresh`, `timestamp` values arrive under their own OID, 1114
    - if: Shell completion
      note: Generate the script again, so that it also completes the names of objects

  other:
    - note: >-
        If root runs Dhow on another user's data directory, the process [switches to that
        user](reference/configuration.md#the-owner-of-the-data-directory).
    - note: >-
        After a [permanent refusal](reference/configuration.md#exit-status), the process exits with status 78. An agent
        whose node was removed stops its containers and exits.
    - note: >-
        On a node in a Site, an [evicted](reference/offline.md#low-disk-or-memory) Pod starts again instead of failing,
        unless its `restartPolicy` is `Never`.
    - note: If a node starts offline, a Pod with projected tokens runs with empty token files until the node reconnects.
    - note: >-
        SQLite databases in claims use a [write-ahead log](reference/databases.md#write-ahead-logging). While a database
        is open, do not copy or overwrite its `main.db` as a file. With `synchronous = NORMAL`, a power cut can lose the
        last commit, as it could with `FULL` in 0.4.
    - note: >-
        Existing projects keep their own copy of the language's adapter. To use commands, ORMs and the standard
        library's own interfaces, [switch the project to `[app]`](develop/languages/README.md#adapters). SQLite then
        needs agents of 0.5 or later.
    - note: >-
        `dhow doctor` exits with 1 for a server that is not set up for Dhow.
    - note: >-
        If an idle handler has passed a probe, the node [reuses that
        result](reference/containers.md#probes-of-an-idle-handler) for up to 2 minutes.
    - note: One memory limit now covers the waiting messages of all triggers of a container together.
    - note: >-
        All programs are compiled again, because Wasmtime has a new patch version. An [agent without a
        compiler](upgrade.md#agents-without-a-compiler) uses its earlier code until it gets the new code.
    - note: >-
        If you replace the directory of a `local` volume by hand, you must then [accept the new
        directory](reference/storage.md#lost-volumes).
    - note: >-
        `dhow status` prints problems first, and also reports [failing requests and other
        work](reference/status.md#when-work-fails) and full claims. An offline Site and an exhausted quota are only
        notes, so they do not make `--check` fail.
    - note: >-
        `dhow volume list` has a new column, `USED`.
    - note: >-
        To get alerts about applications, copy the [Prometheus files](operate/monitoring.md#set-up-prometheus) again,
        and apply `rbac.yaml`. The earlier files keep working.
    - note: >-
        In a Site that is online, a replicated volume [fails over](reference/replicated-volumes.md#sites) without
        waiting for `replacePodsAfter`.

  services:
    - note: >-
        The system services now run as [fixed users](reference/install.md#the-units). The upgrade moves their data from
        `/var/lib/private` to `/var/lib/dhow` and `/var/lib/dhow-agent`, which were symbolic links in 0.4. If the move
        is interrupted, it resumes at the next start.
    - note: >-
        **If you have replaced the Debian package of 0.4 with the install script, do not purge the package.** The purge
        deletes `/var/lib/dhow*`, although the script's services now use that data. The script warns of this, and prints
        a safe command.
    - note: >-
        If a file system is mounted on the data directory or inside it, the upgrade is refused. Stop the service,
        replace the link with the real directory, and mount the file system there.
    - note: >-
        `DHOW_OPTIONS` keeps working, but the guides in this manual edit `config.yaml`. [Move your options to that
        file](reference/install.md#options) once you no longer need to roll back, because 0.4 ignores the file.
    - note: >-
        If the agent has written files outside its data directory, such as in a `hostPath`, make the user `dhow-node`
        their owner.
    - note: >-
        On an upgraded agent, Ingresses stay on the ports 8080 and 8443. To use 80 and 443, delete
        `/etc/systemd/system/dhow-agent.service.d/00-fallback-ports.conf`, run `systemctl daemon-reload`, and restart
        the agent.
    - note: >-
        A rollback to 0.4 moves the data back. Drain a node before you roll back its agent. Otherwise 0.4 treats the
        files' new owner as a change of the data, and [sets aside the node's primary
        copies](reference/replicated-volumes.md#copies-that-are-set-aside) of replicated volumes.

  waves:
    - note: >-
        In a hardened cluster, label the namespaces of your own applications with `dhow.dev/gates-updates=true`.
        Otherwise an agent version that breaks their Pods is not rolled back.
    - note: >-
        Run `dhow rollout restart` once for each DaemonSet with waves, so that its Pods get [its pinned
        ConfigMaps and Secrets](reference/waves.md#configuration).
      check:
        detector: has_waves
        kinds: [DaemonSet]
        effect: The nodes of a Site update a pause apart, and `helm rollback` no longer skips the waves.
        next: After the upgrade, run `dhow rollout restart` once, so that its Pods get their own configuration.
    - note: >-
        When an agent of 0.4 updates itself, it gives its Pods only 1 s to exit, unless it has `--update-grace-seconds`.
    - note: >-
        The nodes of one Site are now updated with the rollout's pause between them, also for DaemonSets. To go faster,
        raise `nodesPerSite`.
    - note: >-
        To roll back at once, ignoring waves and update windows, use `dhow fleet undo` of 0.5 or later. `helm rollback`
        now goes in waves.

  starters:
    - note: >-
        The device does not [roll back](reference/agent-updates.md#the-starter) from a version that passes its trial and
        later loses contact with the cluster.
    - note: >-
        If you delete `updates/` in its data directory to recover, the device runs 0.4 until its next update. Under 0.4,
        a power cut can lose the last SQLite commit.

  mqtt:
    - note: If your broker checks client IDs, allow the [new default client ID](reference/spin.md#sessions).
    - note: >-
        When a container starts, it processes the messages that remain in its sessions from 0.4. It finds those sessions
        by its Pod's name or its `client_id`. So upgrade the agent before you replace such a Pod or remove a trigger.
    - note: >-
        Replicas on the same node now take turns: one has the session, and the others stand by. With
        `clean_session=true`, each replica gets every message.
    - note: >-
        A message that keeps failing for 75 s is [set aside](reference/spin.md#messages-that-are-set-aside) and retried
        later, out of order. To keep the order for longer, raise `set_aside_after_secs`.

"0.4":
  projects:
    - note: >-
        **JavaScript and TypeScript projects from `dhow new` corrupt uploads until you run [`dhow
        refresh`](develop/languages/README.md#adapters).** After the refresh, `fetch` follows redirects, and
        `toLocaleString` throws. To use databases and password hashes, add `--external:dhow:* --external:spin:*
        --external:fermyon:*` to the npm script `bundle`.
    - note: >-
        **In Python projects, variables that are read at the top level of a module keep their defaults.** To fix this,
        run `dhow refresh`, and add `[tool.dhow]` with `app = "web:app"` to `pyproject.toml`. For slim agents, you need
        [another build command](develop/languages/python.md#other-interfaces).
    - note: >-
        **The next update of a Compose service empties its anonymous volumes one last time.** Save their files with
        `dhow cp` first.

  refresh:
    - note: >-
        **Upgrade the nodes before you run `dhow refresh` in any project.** On older nodes, clients can forge the
        address that a refreshed program sees. JavaScript's password hashes and new Go projects do not work on those
        nodes either.
    - note: >-
        Refresh Go projects to get `CheckRedirect` and `RemoteAddr`. After the refresh, set the annotation
        `dhow.dev/http-reuse` for Python projects and, optionally, for JavaScript projects.

  machines:
    - if: The container image
      note: It no longer runs as root. Run `chown -R 65532:65532` on its data volume
    - if: Scheduled backups to S3
      note: Each upload is now read back before old backups are deleted, so allow `s3:GetObject`
    - if: Your own `--cluster-cidr` or `--service-cidr`
      note: >-
        The cluster's DNS server moves from `10.43.0.10` to the tenth address of your Service range. Change the address
        in any `dnsConfig` or network policy. Addresses in the default ranges now count as outside the cluster
      check:
        detector: names_former_dns
        kinds: [Deployment, StatefulSet, DaemonSet]
        effect: The cluster's DNS moves from 10.43.0.10 to the tenth address of the Service range.
        next: Change the address in `dnsConfig`, and in network policies.
    - if: A control node's port number in a Service, Gateway listener or `hostPort`
      note: Choose another port if it must be open on the control node's own machine
    - if: A Service and a Gateway on the same port
      note: The [older of the two objects](reference/ports.md) gets the port, so check which that is
      check:
        detector: shares_port_with_gateway
        kinds: [Service]
        effect: A Gateway uses the same port, and the older of the two gets it.
        next: Choose another port for one of them.
    - if: An Ingress that restricts access, and has `use-regex` or `rewrite-target`
      note: >-
        Its plain paths now [become regular expressions](reference/ingress-nginx.md), which match in any letter case and
        as the start of a longer name. Check that they do not match a path that should be public
      check:
        detector: guards_rewritten_paths
        kinds: [Ingress]
        effect: Its plain paths become regular expressions, so its access rules apply to more requests.
        next: Check that no public path starts with one of its paths.
    - if: An agent with a CPU quota, or with a memory limit under cgroup v1
      note: >-
        [That limit](reference/resources.md#limits-of-the-nodes-own-container) now becomes the node's capacity. Check
        that the node's Pods still fit
    - if: >-
        `--node-ip`
      note: >-
        The agent's connections now leave from the address that the machine's routes select. Let your firewalls admit
        that source address
    - if: A node with several network interfaces
      note: >-
        Check [which address the node chooses](reference/uplinks.md#the-nodes-address), and set `--node-interface` if
        needed
    - if: >-
        `HTTPS_PROXY`
      note: >-
        The proxy is now tried when a control node does not respond. To prevent that, list the control nodes in
        `NO_PROXY`
    - if: An agent without a compiler, on a machine with less than 64 TiB of address space
      note: It needs new code for all programs. Keep it connected to a control node at its first start
    - if: A glibc binary with `--compile control-node`, which you replace with a static binary or give an `--update-key`
      note: It also needs new code. Keep it connected to a control node at its first start
    - if: An agent without a compiler, on another architecture than its control nodes
      note: >-
        New programs now run as native code instead of bytecode. To get native code for existing programs too, stop the
        agent, and delete `compiled/` in its data directory
    - if: A node that is embedded in your own program
      note: Make [`dhow_node::Allocator`](operate/hardware.md) the global allocator
    - if: Log export
      note: >-
        `--otlp-logs-buffer` now limits disk space instead of memory, so review its size. After the upgrade, the export
        resumes with new lines

  workloads:
    - if: Tight memory or CPU limits
      note: >-
        The limits now also cover [memory that the node allocates for a program](reference/resources.md#host-memory),
        such as handles, headers and bodies, and [CPU time that the node spends for
        it](reference/resources.md#cpu-time-in-the-host). Raise them as needed
    - if: >-
        `dhow.dev/http-reuse` together with probes
      note: >-
        Probes no longer keep a reused instance alive. The instance loses its memory 15 s after the last request from a
        client
      check:
        detector: reuses_probed_instances
        kinds: [Deployment, StatefulSet, DaemonSet]
        effect: Probes no longer keep a reused instance, so it loses its memory 15 s after the last client's request.
        next: Keep state that must last in a key-value store or a database.
    - if: Pods with very large variables or mounted files
      note: >-
        Check the new [limits on variables and files](reference/limits-appendix.md#a-pods-variables-and-files). Existing Pods are
        exempt, but the Pods that replace them are not
    - if: Claims with an enforced size
      note: Directories now count toward the size. Expand claims that are almost full
      check:
        detector: has_enforced_size
        kinds: [PersistentVolumeClaim]
        effect: Directories count toward its enforced size.
        next: Expand the claim if it is almost full.
    - if: >-
        `signatureKeys` for the prefix `"*"` or `file`
      note: >-
        `exec`, probes and hooks can now run only `.wasm` files from the container's own image, so put those files into
        the image
    - if: A namespace with strict isolation, or a user without `get` on the Namespace
      note: >-
        The `dhow` commands now push images as `NAMESPACE/NAME`. Deploy again, which replaces the Pods once. Then delete
        the earlier images, because all namespaces can use them
    - if: PostgreSQL
      note: >-
        A byte parameter now gets the type that the server infers. Where the statement does not determine the type, as
        in `SELECT $1`, write `$1::bytea`
    - if: MySQL
      note: >-
        Check the parameters in the server's address. `max_allowed_packet` is now enforced, and `verify_ca=true` turns
        on TLS
    - if: A database with slow logins
      note: A pooled connection is now reused for at most 5 s. Raise `DHOW_POOL_MAX_AGE`
    - note: >-
        Each namespace and API client now gets only a [limited portion](reference/limits-appendix.md#pools-that-namespaces-share)
        of the resources that all of them use. Nodes reset [stalled connections](reference/limits-appendix.md#connection-buffers)
        when memory is short.
    - note: >-
        The roles `view`, `edit` and `admin` can now read Gateway API objects. Users with the role `view`, or with
        `list` on `pods.metrics.k8s.io`, can see the namespace's traffic.

  commands:
    - if: Scripts that read `dhow status`
      note: Its text output has changed. Use `-o json` or `--check`
    - if: Scripts in which a pipe closes early, as with `head`
      note: >-
        The command now exits with [its own exit code](reference/cli-conventions.md#output-for-programs) instead of 0
    - if: >-
        A [kubeconfig](reference/kubeconfig.md) with `exec`, `tokenFile`, `as`, `proxy-url`, `tls-server-name`, or a
        path in `server`
      note: >-
        `dhow` no longer ignores these fields, so check that they are correct
    - if: Symbolic links that lead out of a project, in Spin's `files` or in a Compose bind mount
      note: Such links are now refused. Name the link's target instead
    - if: Compose volumes with a `name`
      note: >-
        After their next `dhow compose up`, projects that use the same name [use the same
        volume](reference/compose.md#share-a-volume-between-projects). Rename the volumes that must stay separate
    - if: >-
        `x-dhow-external: localhost` with a translated port, such as `ports: ["5433:5432"]`
      note: Restart `dhow up`. A connection to `db:5432` then goes to port 5433 of the host
    - if: >-
        `cargo xtask dist`
      note: >-
        It now needs [Zig](operate/releases.md), and writes [other file names](reference/install.md#files-of-a-release).
        Its binaries are static, and [do not resolve mDNS names](reference/supported-systems.md#the-c-library)

"0.3":
  volumes:
    - note: >-
        **If you already have a StorageClass named `replicated`, it is kept as it is, and its claims are not
        replicated.** To use replication, create a [replicated class](reference/replicated-volumes.md) with another
        name.
    - note: >-
        A Pod no longer starts if [the directory of its `local` volume is missing](reference/storage.md#lost-volumes).
        An existing volume gets this protection once an upgraded agent has used it.
    - note: A Pod loses its `emptyDir` volumes when it completes or fails.

  spin:
    - note: >-
        An application gets only the access that its manifest [grants](reference/spin.md#grants), and cannot bind TCP
        sockets. Its [variables](reference/spin.md#variables) are no longer in its environment, and a required variable
        must have a value.
    - note: >-
        Keep your registries reachable, because a node reads each cached image from its registry again when a Pod first
        needs it. Until that succeeds, a Spin application with routes or files does not start, and **an application with
        neither runs with unrestricted access**. After a failure, the node tries again when a container starts at least
        5 minutes later. With `imagePullPolicy: Never`, it does not try.

  ingresses:
    - note: >-
        Access restrictions on a route, such as `auth-url`, are now enforced. If Dhow cannot enforce a restriction, it
        [closes the route](reference/ingress.md#guards-that-close-a-route) instead of serving it to everyone.
    - note: >-
        Only the Gateway [listener that matches a request most closely](reference/gateway.md#listeners-and-addresses)
        gets that request.
    - note: >-
        Each host name is now [owned by one namespace](reference/ingress.md#host-names-and-namespaces). Other namespaces
        lose their canaries, Gateway certificates and ACME renewals for that host. If the owner uses TLS for the host,
        all Ingresses for the host redirect to HTTPS.
    - note: >-
        New rules apply to the [sizes of these objects](reference/limits-appendix.md#ingresses-and-gateways), to the [Secrets
        that nodes can read](reference/security.md#agents), and to
        [`externalIPs`](reference/networking.md#external-ips).
    - note: The built-in CustomResourceDefinitions of the Gateway API are replaced, unless you have applied your own.
    - note: An agent can serve routes offline only after it has reached a control node once since its upgrade.

  api:
    - note: >-
        In a YAML request body, an unquoted `yes`, `no`, `on`, `off`, `y` or `n` in a field without a schema is now a
        boolean. Quote it to keep a string.
    - note: >-
        `spec.hostnameOverride` is now validated, and CustomResourceDefinition patterns with `\p{…}` are now enforced.
        Check that your objects pass.
    - note: >-
        If an object is nested more than 120 levels deep, the next write to it replaces the deeper parts with `null`.
    - note: In JSON lists of built-in kinds, the items no longer have `kind` or `apiVersion`.
    - note: Requests to the registry's path `/v2` need credentials.

  other:
    - note: Nodes [keep the logs of deleted Pods](reference/logs.md#retention), unless you set `--log-retention 0`.
    - note: >-
        The export of trace spans now uses `HTTP_PROXY` and `HTTPS_PROXY`. To reach the collector directly, add its host
        to `NO_PROXY`.
    - note: >-
        If a directory named `NAME` exists, `dhow run --image NAME` uses that directory. To mean an image, add a tag.

"0.2":
  general:
    - note: >-
        Version 0.1 has no `dhow down`, so stop its process instead. After the upgrade, run `dhow encryption rotate`
        once to [encrypt the existing data](reference/security.md#encryption-at-rest).
    - note: >-
        A cluster that 0.1 created has only IPv4 addresses. The first command below adds an IPv6 range for Services. The
        second adds one for the Pods of a node. Run it for each node, with that node's own `podCIDR` in place of
        `10.64.0.0/18`, and then restart the node's agent.
