package qiao.plans;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import jakarta.servlet.http.HttpServletResponse;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.Socket;
import org.apache.seata.core.context.RootContext;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Runs a node of test/calltrees, which dictates each step. The type puppet there explains the exchange. */
@Component
class Puppet {
    private final ObjectMapper json;
    private final JdbcTemplate jdbc;
    private final Calls calls;
    private final int port;

    enum Op {
        EXECUTE,
        CALL,
        PRINT,
        FLUSH,
        RETURN,
        THROW
    }

    record Hello(String node, String xid) {}

    record Command(Op op, String text, String at, boolean impatient) {}

    record Outcome(String reply, String error) {}

    Puppet(ObjectMapper json, JdbcTemplate jdbc, Calls calls, @Value("${puppet.port:0}") int port) {
        this.json = json;
        this.jdbc = jdbc;
        this.calls = calls;
        this.port = port;
    }

    String run(String node) throws IOException {
        try (Socket socket = new Socket(InetAddress.getLoopbackAddress(), port)) {
            var commands = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
            Object message = new Hello(node, RootContext.getXID());
            while (true) {
                socket.getOutputStream().write(json.writeValueAsBytes(message));
                Command command = json.readValue(commands.readLine(), Command.class);
                switch (command.op()) {
                    case RETURN -> {
                        return command.text();
                    }
                    case THROW -> throw new IllegalStateException(command.text());
                    default -> message = attempt(command);
                }
            }
        }
    }

    private Outcome attempt(Command command) {
        String reply = null;
        try {
            switch (command.op()) {
                case EXECUTE -> jdbc.update(command.text());
                case PRINT -> response().getOutputStream().print(command.text());
                case FLUSH -> response().flushBuffer();
                default -> reply = calls.runnerAt(command.at(), command.impatient()).run(command.text());
            }
        } catch (IOException | RuntimeException e) {
            return new Outcome(null, e.toString());
        }
        return new Outcome(reply, null);
    }

    private static HttpServletResponse response() {
        return ((ServletRequestAttributes) RequestContextHolder.currentRequestAttributes()).getResponse();
    }
}
