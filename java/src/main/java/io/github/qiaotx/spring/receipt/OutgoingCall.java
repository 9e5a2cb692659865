package io.github.qiaotx.spring.receipt;

import java.util.Collection;
import java.util.Optional;

/** A call from a scope to another service. Its work counts only while it is known to have succeeded. */
public final class OutgoingCall {
    private final Call served;
    private final String name;
    private final String path;
    private final String header;

    /** What the call adds to its scope's receipt, or null until it has ended. */
    private volatile Receipt outcome;

    OutgoingCall(Call served, String name, String path, String header) {
        this.served = served;
        this.name = name;
        this.path = path;
        this.header = header;
    }

    public String xid() {
        return served.xid();
    }

    /** Returns the request's value of {@link Call#HEADER}. */
    public String header() {
        return header;
    }

    /** Records a success, given the reply's values of {@link Receipt#HEADER}. The last of this transaction counts. */
    public void succeeded(Collection<String> values) {
        Receipt receipt = new Receipt(served.transaction());
        receipt.addUnverified(path);
        for (String text : String.join(",", values).split(",", -1)) { // a proxy may have joined several
            Optional<Receipt> parsed = Receipt.parse(served.transaction(), text);
            if (parsed.isPresent()) {
                receipt = parsed.get();
            } else if (text.strip().equals(served.transaction() + " failed")) {
                receipt = new Receipt(served.transaction());
            }
        }
        outcome = receipt;
    }

    /** Records a failure, also after a success whose body then breaks. */
    public void failed() {
        outcome = new Receipt(served.transaction());
    }

    String name() {
        return name;
    }

    String path() {
        return path;
    }

    boolean unanswered() {
        return outcome == null;
    }

    void addTo(Receipt receipt) {
        if (!unanswered()) {
            receipt.addAll(outcome);
        }
    }
}
