package io.github.qiaotx.spring.datasource;

import io.github.qiaotx.spring.lock.LockQueue;
import io.github.qiaotx.spring.lock.PoolQueue;
import io.github.qiaotx.spring.lock.RowQueue;
import io.github.qiaotx.spring.save.Database;
import io.github.qiaotx.spring.save.ReadMemory;
import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.UndoTable;
import io.github.qiaotx.spring.support.Background;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.core.model.Resource;
import org.apache.seata.rm.DefaultResourceManager;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Adds the lock queue and the checks of writes to every AT data source of the process.
 *
 * <p>Many of Seata's {@code DataSourceProxy} objects are not beans, because dynamic-datasource and applications create
 * them with {@code new}. But each proxy registers with Seata's resource manager in its constructor, so this class finds
 * them there.
 */
public final class DataSources {
    private static final Logger LOG = LoggerFactory.getLogger(DataSources.class);

    private static final String DYNAMIC_SETTINGS =
            "spring.datasource.dynamic.seata=true and seata.enable-auto-data-source-proxy=false";

    /** A data source that the application removes stays in these maps only until it is garbage. */
    private static final Map<DataSourceProxy, Source> SOURCES = new WeakHashMap<>();

    private static final Map<Object, LocalWrites> LOCAL_WRITES = Collections.synchronizedMap(new WeakHashMap<>());

    private static LockQueue queue;
    private static boolean refuses;
    private static boolean started;

    /** The features of one data source. */
    public static final class Source {
        private final String name;
        private final DataSource pool;
        private final LocalWrites localWrites;
        private boolean queued;

        /** The reason why saves are not checked, or null. */
        private String unchecked;

        private Source(String name, DataSource pool) {
            this.name = name;
            this.pool = pool;
            this.localWrites = new LocalWrites(name);
        }

        /** Returns the JDBC URL without credentials. */
        public String name() {
            return name;
        }

        public boolean isQueued() {
            return queued;
        }

        /** Returns the reason why lost updates go unnoticed, if they do. */
        public Optional<String> uncheckedBecause() {
            return Optional.ofNullable(unchecked);
        }
    }

    private DataSources() {}

    /**
     * Sets the options for the data sources that register from now on.
     *
     * @param maxWait the longest wait for rows. Zero turns the queue off.
     * @param refuseLostUpdates whether every lost update fails. Otherwise it is reported, unless the queue has caused it.
     */
    public static synchronized void enable(Duration maxWait, boolean refuseLostUpdates) {
        queue = new LockQueue(maxWait.toMillis());
        refuses = refuseLostUpdates;
        started = false;
    }

    /** Ends the startup phase, and returns the data sources. One that is created later is logged separately. */
    public static List<Source> finishStartup() {
        List<Source> sources;
        synchronized (DataSources.class) {
            addNew();
            started = true;
            sources = new ArrayList<>(SOURCES.values());
        }
        sources.sort(Comparator.comparing(Source::name));
        for (Source source : sources) {
            if (source.queued && Coordinator.isConnected() && !queue.available()) {
                source.queued = false;
                warnOff(source.name, "the coordinator offers no queue");
            }
            checkUndoTable(source);
        }
        return sources;
    }

    /** Wraps the pools of the proxies that have registered since the last call. */
    static synchronized void addNew() {
        if (queue == null) {
            return;
        }
        for (Resource resource : DefaultResourceManager.get()
                .getResourceManager(BranchType.AT)
                .getManagedResources()
                .values()) {
            if (resource instanceof DataSourceProxy
                    && !SOURCES.containsKey(resource)
                    && !TargetPools.isWrapped((DataSourceProxy) resource)) {
                add((DataSourceProxy) resource);
            }
        }
    }

    /** Returns the observer of a pool's writes. It is empty if no proxy for AT wraps that pool. */
    static Optional<LocalWrites> localWrites(Object pool) {
        return Optional.ofNullable(LOCAL_WRITES.get(pool));
    }

    private static void add(DataSourceProxy seata) {
        Source source = new Source(withoutCredentials(seata.getResourceId()), seata.getTargetDataSource());
        SOURCES.put(seata, source);
        LOCAL_WRITES.put(source.pool, source.localWrites);
        if (isRouter(source.pool)) {
            LOG.warn(
                    "Rollbacks may restore nothing: Seata's proxy is around the routing data source {}, and so takes"
                            + " all its databases for {}. Proxy each database instead (with dynamic-datasource: {})",
                    source.pool.getClass().getName(),
                    source.name,
                    DYNAMIC_SETTINGS);
        }
        Database database =
                new Database(seata.getDbType(), seata.getResourceId(), source.name, refuses, ReadMemory.SHARED);
        source.unchecked = database.problem().orElse(null);
        if (source.unchecked == null) {
            wrap(seata, source, database);
        }
        if (source.unchecked != null) {
            LOG.warn("Lost updates go unnoticed in {}, because {}", source.name, source.unchecked);
            warnOff(source.name, "a wait could cause lost updates that go unnoticed");
        }
        if (started) {
            Background.THREADS.execute(() -> checkUndoTable(source));
        }
        if (started && source.queued) {
            LOG.info("The lock queue is on for {}", source.name);
        }
    }

    private static void wrap(DataSourceProxy seata, Source source, Database database) {
        LocalWrites localWrites = source.localWrites;
        try {
            Optional<PoolQueue> poolQueue = queue.maxWait() == 0
                    ? Optional.empty()
                    : PoolQueue.of(queue, source.pool, seata.getDbType(), seata.getResourceId());
            TargetPools.wrap(seata, pool -> {
                if (!Coordinator.isInUse()) {
                    return pool.run();
                }
                RowQueue rows = poolQueue.isPresent() ? poolQueue.get().connect(pool) : RowQueue.none(pool.run());
                return database.wrap(rows, localWrites::observe);
            });
            source.queued = poolQueue.isPresent();
        } catch (SQLException | RuntimeException e) {
            source.unchecked = "its pool could not be wrapped: " + e;
            return;
        }
        if (queue.maxWait() == 0) {
            warnOff(source.name, "qiao.lock-wait is 0");
        } else if (!source.queued) {
            warnOff(
                    source.name,
                    "the size of its pool is unknown: " + source.pool.getClass().getName()
                            + " is no pool that the starter knows. Give Seata's DataSourceProxy the pool itself");
        }
    }

    /** Warns of a missing undo_log. It is no error, because global transactions may only read the database. */
    private static void checkUndoTable(Source source) {
        UndoTable.problem(source.pool)
                .ifPresent(error -> LOG.warn(
                        "The table {} is missing or unreadable in {} ({}). A write in a global transaction fails there, and its rollback"
                                + " keeps the row locked until the table exists. Create it with `qiao undo-table`",
                        UndoTable.name(),
                        source.name,
                        error));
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
