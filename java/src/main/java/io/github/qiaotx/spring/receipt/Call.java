package io.github.qiaotx.spring.receipt;

import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;

/** The value of the header {@code Qiao-Call}, as protocol/EXTENSIONS.md specifies it. */
public final class Call {
    public static final String HEADER = "Qiao-Call";

    static final int MAX_PATH = 48;

    /** The path of no call. */
    private static final String NOWHERE = "0.";

    private static final Pattern XID = Pattern.compile("[!-~]{1,200}:[0-9]{1,19}");
    private static final Pattern PATH = Pattern.compile("[.0-9a-z]{0," + (MAX_PATH - 1) + "}\\.");

    private static final Pattern MILLIS = Pattern.compile("[0-9]{1,18}");

    private final String xid;
    private final Map<String, String> parameters;

    Call(String xid, Map<String, String> parameters) {
        this.xid = xid;
        this.parameters = parameters;
    }

    /** Returns the call of a transaction whose initiator takes no receipts. */
    public static Call of(String xid) {
        return new Call(xid, Collections.emptyMap());
    }

    /** Decodes a header. It is empty unless the text begins with an XID. */
    public static Optional<Call> parse(String text) {
        String[] parts = text.trim().split(";", -1);
        Map<String, String> parameters = new HashMap<>();
        for (int i = 1; i < parts.length; i++) {
            String[] pair = parts[i].split("=", 2);
            parameters.put(pair[0], pair.length == 2 ? pair[1] : "");
        }
        return XID.matcher(parts[0]).matches() ? Optional.of(new Call(parts[0], parameters)) : Optional.empty();
    }

    public String xid() {
        return xid;
    }

    /** Returns the value of a parameter that follows the XID, or null. */
    public String parameter(String name) {
        return parameters.get(name);
    }

    /** Returns a parameter that is a number of milliseconds, or a default if it is missing or malformed. */
    public long millis(String name, long defaultValue) {
        String value = parameters.getOrDefault(name, "");
        return MILLIS.matcher(value).matches() ? Long.parseLong(value) : defaultValue;
    }

    /** Returns the call's place in the tree of calls. It is empty for the initiator, and if that takes no receipts. */
    public String path() {
        return pathIn("path");
    }

    /** Returns whether the transaction refuses hazards. */
    public boolean checked() {
        return "1".equals(parameters.get("checked"));
    }

    /** Returns whether the transaction repeats one that was rolled back. */
    boolean retry() {
        return "1".equals(parameters.get("retry"));
    }

    /** Returns the number by which a receipt names the transaction. */
    String transaction() {
        return xid.substring(xid.lastIndexOf(':') + 1);
    }

    /** Returns the end of the request key for a branch that no receipt can list. Go blames it like one of Seata's. */
    String trailMark() {
        return "~t~" + (pathIn("trail").isEmpty() ? NOWHERE : pathIn("trail"));
    }

    /** Returns the header of a call that is made while this one is served. */
    String child(String path) {
        StringBuilder text = new StringBuilder(xid);
        if (!path.isEmpty()) {
            text.append(";path=").append(path);
        }
        if (!pathIn("trail").isEmpty()) {
            text.append(";trail=").append(pathIn("trail"));
        }
        if (checked()) {
            text.append(";checked=1");
        }
        if (retry()) {
            text.append(";retry=1");
        }
        return text.toString();
    }

    private String pathIn(String parameter) {
        String value = parameters.getOrDefault(parameter, "");
        return isPath(value) ? value : "";
    }

    static boolean isPath(String text) {
        return PATH.matcher(text).matches();
    }
}
