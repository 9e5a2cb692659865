package io.github.qiaotx.spring.dubbo;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Locale;
import java.util.Map;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.support.RpcUtils;

/** Reads and writes attachments. Their keys may have any letter case, since Triple's headers do not keep it. */
final class Attachments {
    /** The calling application, which Dubbo replaces when it forwards the other attachments. */
    static final String SENDER = "remote.application";

    private Attachments() {}

    /** Returns the text of an attachment, or null. */
    static String get(Map<String, Object> attachments, String key) {
        for (Map.Entry<String, Object> entry : attachments.entrySet()) {
            if (key.equalsIgnoreCase(entry.getKey()) && entry.getValue() instanceof String text && !text.isBlank()) {
                return text;
            }
        }
        return null;
    }

    static void remove(Map<String, Object> attachments, String key) {
        attachments.keySet().removeIf(key::equalsIgnoreCase);
    }

    /** Names the called method alike on both sides, and in Go. */
    static String target(Invoker<?> invoker, Invocation invocation) {
        String target = invoker.getUrl().getServiceInterface() + "/" + RpcUtils.getMethodName(invocation);
        return target.toLowerCase(Locale.ROOT);
    }

    /** Percent-encodes exactly the bytes that Go does in a path segment, because both sides compare the results. */
    static String escape(String text) {
        StringBuilder escaped = new StringBuilder();
        for (byte b : text.getBytes(UTF_8)) {
            boolean plain = b > 0 && (Character.isLetterOrDigit(b) || "-_.~$&+=:@".indexOf(b) >= 0);
            escaped.append(plain ? Character.toString(b) : String.format("%%%02X", b));
        }
        return escaped.toString();
    }
}
