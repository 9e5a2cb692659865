package qiao;

import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONArray;
import com.alibaba.fastjson.JSONObject;
import com.mysql.cj.jdbc.MysqlDataSource;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.seata.saga.engine.config.DbStateMachineConfig;
import org.apache.seata.saga.engine.impl.ProcessCtrlStateMachineEngine;
import org.apache.seata.saga.engine.tm.SagaTransactionalTemplate;
import org.apache.seata.saga.statelang.domain.StateInstance;
import org.apache.seata.saga.statelang.domain.StateMachineInstance;
import org.apache.seata.tm.api.GlobalTransaction;
import org.springframework.context.support.StaticApplicationContext;

/**
 * Seata's saga engine on a database, without a coordinator. A test drives it as it drives
 * Peer: {"url", "parser", "dir"} opens an engine with a database, a JSON parser and the
 * machines of a directory; {"command"} has it carry out "start machine key=value…",
 * "forward id key=value…", "compensate id key=value…" or "show id", and answers with the id
 * and the runs of the saga.
 */
public class Sagas {
    public static class Refused extends RuntimeException {
        public Refused(String message) { super(message); }
    }

    /** The services: they answer with their input, or refuse. */
    public static class Demo {
        public Map<String, Object> book(Map<String, Object> input) { return answer(input); }
        public Map<String, Object> cancel(Map<String, Object> input) { return answer(input); }

        private Map<String, Object> answer(Map<String, Object> input) {
            if ("true".equals(input.get("refuse"))) throw new Refused("refused: 满");
            return input;
        }
    }

    private static GlobalTransaction transaction(String xid) {
        return (GlobalTransaction) Proxy.newProxyInstance(Sagas.class.getClassLoader(), new Class[] {GlobalTransaction.class},
            (proxy, method, args) -> method.getName().equals("getXid") ? xid : null);
    }

    private static ProcessCtrlStateMachineEngine open(JSONObject c) throws Exception {
        MysqlDataSource database = new MysqlDataSource();
        database.setUrl(c.getString("url"));
        StaticApplicationContext spring = new StaticApplicationContext();
        spring.getBeanFactory().registerSingleton("demo", new Demo());
        AtomicLong branches = new AtomicLong(System.currentTimeMillis() << 20);
        DbStateMachineConfig config = new DbStateMachineConfig();
        config.setDataSource(database);
        config.setApplicationContext(spring);
        config.setApplicationId("java");
        config.setTxServiceGroup("group");
        config.setSagaJsonParser(c.getString("parser"));
        config.setSagaBranchRegisterEnable(true);
        config.setRmReportSuccessEnable(true);
        config.setResources(new String[] {"file:" + c.getString("dir") + "/*.json"});
        config.setSagaTransactionalTemplate((SagaTransactionalTemplate) Proxy.newProxyInstance(Sagas.class.getClassLoader(),
            new Class[] {SagaTransactionalTemplate.class}, (proxy, method, a) -> switch (method.getName()) {
                case "beginTransaction" -> transaction("java:1:" + UUID.randomUUID());
                case "reloadTransaction" -> transaction((String) a[0]);
                case "branchRegister" -> branches.incrementAndGet();
                default -> null;
            }));
        config.afterPropertiesSet();
        ProcessCtrlStateMachineEngine engine = new ProcessCtrlStateMachineEngine();
        engine.setStateMachineConfig(config);
        return engine;
    }

    private static JSONObject run(ProcessCtrlStateMachineEngine engine, String[] word) {
        Map<String, Object> params = new HashMap<>();
        for (int j = 2; j < word.length; j++) params.put(word[j].split("=")[0], word[j].split("=")[1]);
        StateMachineInstance saga = switch (word[0]) {
            case "start" -> engine.start(word[1], null, params);
            case "forward" -> engine.forward(word[1], params);
            case "compensate" -> engine.compensate(word[1], params);
            default -> engine.reloadStateMachineInstance(word[1]);
        };
        saga = engine.reloadStateMachineInstance(saga.getId()); // what the log says
        JSONArray events = new JSONArray();
        for (StateInstance s : saga.getStateList()) {
            events.add(s.getName() + " " + s.getStatus() + (s.getException() == null ? "" : " (" + s.getException().getMessage() + ")"));
        }
        events.add("= " + saga.getStatus() + " " + saga.getCompensationStatus());
        return new JSONObject(Map.of("xid", saga.getId(), "events", events));
    }

    public static void main(String[] args) throws Exception {
        PrintStream out = new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);
        System.setOut(System.err); // libraries must not write between the answers
        out.println("{\"ready\":true}");
        ProcessCtrlStateMachineEngine engine = null;
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = in.readLine()) != null; ) {
            JSONObject c = JSON.parseObject(line);
            JSONObject a = new JSONObject();
            try {
                if (c.containsKey("url")) {
                    engine = open(c);
                } else {
                    a = run(engine, c.getString("command").split(" "));
                }
            } catch (Throwable t) {
                t.printStackTrace();
                a.put("error", t.toString());
            }
            out.println(a.toJSONString());
        }
        System.exit(0);
    }
}
