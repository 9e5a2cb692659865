package io.github.qiaotx.spring.sql;

import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.util.ConcurrentLruCache;

/** Parses the SQL of one database, and caches the results. */
public final class SqlParser {
    private static final Logger LOG = LoggerFactory.getLogger(SqlParser.class);

    /** The length of the longest SQL that is cached. Longer SQL comes from batches, which would fill the cache. */
    private static final int MAX_CACHED_LENGTH = 8192;

    private final String dbType;
    private final ConcurrentLruCache<String, ParsedSql> cache = new ConcurrentLruCache<>(1024, this::parseUncached);

    /** Creates a parser for one of Seata's database types, such as {@code mysql}. */
    public SqlParser(String dbType) {
        this.dbType = "mariadb".equals(dbType) || "polardb-x".equals(dbType) ? "mysql" : dbType;
    }

    /** Returns the reason why no SQL can be parsed, if there is one. */
    public Optional<String> problem() {
        if (parse("UPDATE t SET n = COALESCE(n, 0) + ? WHERE id = ?").writes().isEmpty()
                || !parse("SELECT t.n FROM t WHERE id = ?").query().isPresent()) {
            return Optional.of("Druid's parser is missing, or does not know the database type " + dbType
                    + "; do not exclude com.alibaba:druid from Seata's dependencies");
        }
        return Optional.empty();
    }

    /** Parses a statement, or several that semicolons separate. SQL that cannot be parsed has no query and no write. */
    public ParsedSql parse(String sql) {
        return sql.length() <= MAX_CACHED_LENGTH ? cache.get(sql) : parseUncached(sql);
    }

    private ParsedSql parseUncached(String sql) {
        try {
            return DruidStatements.parse(sql, dbType);
        } catch (RuntimeException | LinkageError | StackOverflowError e) {
            LOG.debug("A statement cannot be parsed", e);
            return ParsedSql.UNKNOWN;
        }
    }
}
