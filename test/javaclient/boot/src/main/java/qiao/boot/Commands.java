package qiao.boot;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.DefaultResourceManager;
import org.apache.seata.tm.TransactionManagerHolder;
import org.springframework.stereotype.Component;

/** What the tests can ask of the service. */
@Component
class Commands {
    private final Map<String, DataSource> sources;
    private final Work work;

    Commands(Map<String, DataSource> sources, Work work) {
        this.sources = sources;
        this.work = work;
    }

    Map<String, String> run(JsonNode c) throws TransactionException {
        String xid = c.path("xid").asText();
        String url = c.path("datasource").asText();
        switch (c.get("op").asText()) {
            case "begin":
                return Map.of("xid", TransactionManagerHolder.get().begin(null, null, c.get("name").asText(), c.get("timeout").asInt()));
            case "rollback":
                return Map.of("status", TransactionManagerHolder.get().rollback(xid).name());
            case "status":
                return Map.of("status", TransactionManagerHolder.get().getStatus(xid).name());
            case "sql":
                RootContext.bind(xid);
                try {
                    work.local(sources.get(url), c.get("statements"));
                } finally {
                    RootContext.unbind();
                }
                return Map.of();
            case "global":
                work.global(sources.get(url), c.get("statements"));
                return Map.of();
            case "undo": // as any coordinator may ask for it
                return Map.of("status", DefaultResourceManager.get()
                        .branchRollback(BranchType.AT, xid, c.get("branch").asLong(), url.split("\\?")[0], null).name());
            default:
                throw new IllegalArgumentException("unknown op " + c);
        }
    }
}
