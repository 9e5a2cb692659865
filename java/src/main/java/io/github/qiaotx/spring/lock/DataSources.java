package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.seata.Coordinator;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.core.model.Resource;
import org.apache.seata.rm.DefaultResourceManager;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Adds the lock queue to every AT data source of the process.
 *
 * <p>Many of Seata's {@code DataSourceProxy} objects are not beans, because dynamic-datasource and applications create
 * them with {@code new}. But each proxy registers with Seata's resource manager in its constructor, so this class finds
 * them there.
 */
public final class DataSources {
    private static final Logger LOG = LoggerFactory.getLogger(DataSources.class);

    private static final String DYNAMIC_SETTINGS =
            "spring.datasource.dynamic.seata=true and seata.enable-auto-data-source-proxy=false";

    private static final Set<DataSourceProxy> SEEN = Collections.newSetFromMap(new WeakHashMap<>());
    private static final Set<String> QUEUED_NAMES = new TreeSet<>();
    private static LockQueue queue;
    private static boolean started;

    private DataSources() {}

    /** Sets the longest wait for the data sources that register from now on. Zero turns the queue off for them. */
    public static synchronized void enableQueue(Duration maxWait) {
        queue = new LockQueue(maxWait.toMillis());
        started = false;
    }

    /**
     * Ends the startup phase, and returns the names of the data sources that have the queue. A data source that is
     * created later is logged separately.
     */
    public static synchronized List<String> finishStartup() {
        addNew();
        started = true;
        if (Coordinator.isConnected() && !queue.available()) {
            QUEUED_NAMES.forEach(name -> warnOff(name, "the coordinator offers no queue"));
            return new ArrayList<>();
        }
        return new ArrayList<>(QUEUED_NAMES);
    }

    /** Adds the queue to the proxies that have registered since the last call. */
    static synchronized void addNew() {
        if (queue == null) {
            return;
        }
        for (Resource resource : DefaultResourceManager.get()
                .getResourceManager(BranchType.AT)
                .getManagedResources()
                .values()) {
            if (resource instanceof DataSourceProxy && SEEN.add((DataSourceProxy) resource)) {
                add((DataSourceProxy) resource);
            }
        }
    }

    private static void add(DataSourceProxy seata) {
        String name = withoutCredentials(seata.getResourceId());
        if (isRouter(seata.getTargetDataSource())) {
            LOG.warn(
                    "Rollbacks may restore nothing: Seata's proxy is around the routing data source {}, and so takes"
                            + " all its databases for {}. Proxy each database instead (with dynamic-datasource: {})",
                    seata.getTargetDataSource().getClass().getName(),
                    name,
                    DYNAMIC_SETTINGS);
        }
        Optional<String> problem =
                queue.maxWait() == 0 ? Optional.of("qiao.lock-wait is 0") : TargetPools.addQueue(seata, queue);
        if (problem.isPresent()) {
            warnOff(name, problem.get());
        } else if (QUEUED_NAMES.add(name) && started) {
            LOG.info("The lock queue is on for {}", name);
        }
    }

    /**
     * Returns whether a data source routes to several databases. It recognizes the routing data sources of Spring and
     * of dynamic-datasource, whose base classes have the same name.
     */
    private static boolean isRouter(DataSource source) {
        for (Class<?> type = source.getClass(); type != null; type = type.getSuperclass()) {
            if (type.getSimpleName().equals("AbstractRoutingDataSource")) {
                return true;
            }
        }
        return false;
    }

    /**
     * Warns if no resource of any mode is registered with Seata. Call it only if the application has a database, whose
     * writes would then survive a rollback.
     */
    public static void warnIfNoneJoins() {
        if (DefaultResourceManager.get().getManagedResources().isEmpty()) {
            LOG.warn(
                    "No data source has Seata's proxy, so the writes of this service survive a rollback. Set"
                            + " seata.enable-auto-data-source-proxy=true, or with dynamic-datasource: {}",
                    DYNAMIC_SETTINGS);
        }
    }

    private static void warnOff(String name, String reason) {
        LOG.warn("The lock queue is off for {}, because {}", name, reason);
    }

    /** Removes the user and password from a JDBC URL, in the forms of MySQL, Oracle and SQL Server. */
    static String withoutCredentials(String url) {
        return url.replaceFirst("//.*@", "//")
                .replaceFirst(":[^:]+/.*@", ":@")
                .replaceAll("(?i)(user|password)=[^;,)&]*", "$1=***");
    }
}
