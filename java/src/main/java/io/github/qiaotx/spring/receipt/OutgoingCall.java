package io.github.qiaotx.spring.receipt;

import io.github.qiaotx.spring.support.Texts;
import java.util.Collection;
import java.util.Optional;
import java.util.function.LongConsumer;

/** A call from a scope to another service. Its work counts only while it is known to have succeeded. */
public final class OutgoingCall {
    private final Call served;
    private final String name;
    private final String path;
    private final String header;
    private volatile boolean acceptsErrors;
    private volatile LongConsumer onDelay = millis -> {};

    /** The call's part of its scope's receipt, or null until it has ended. */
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

    /** Declares that the application handles the call's errors, so that they do not affect the commit. */
    public void acceptErrors() {
        acceptsErrors = true;
    }

    /** Sets the action for a reply which says that the lock queue has delayed it. It gets the milliseconds. */
    public void onDelay(LongConsumer action) {
        onDelay = action;
    }

    /** Records a successful reply, given its values of {@link Receipt#HEADER}. */
    public void succeeded(Collection<String> values) {
        outcome = read(values).orElseGet(() -> {
            Receipt unverified = new Receipt(served.transaction());
            unverified.addUnverified(path);
            return unverified;
        });
    }

    /** Records a reply with an exception or an error status. Its work counts only if errors are accepted. */
    public void answeredWithError(Collection<String> values) {
        outcome = read(values).filter(receipt -> acceptsErrors).orElseGet(() -> new Receipt(served.transaction()));
    }

    /** Records that the reply is lost, or that its body has broken off. */
    public void failed() {
        outcome = new Receipt(served.transaction());
    }

    /** Returns the last receipt of this transaction, with its notes. Commas separate both receipts and notes. */
    private Optional<Receipt> read(Collection<String> values) {
        Receipt receipt = null;
        for (String text : String.join(",", values).split(",", -1)) {
            String[] words = text.trim().split(" ", -1);
            if (!words[0].equals(served.transaction())) {
                continue;
            }
            switch (words.length > 1 ? words[1] : "") {
                case "failed":
                    receipt = new Receipt(served.transaction());
                    break;
                case Receipt.WAITED:
                    if (words.length > 2 && words[2].matches("[0-9]{1,9}")) {
                        onDelay.accept(Long.parseLong(words[2]));
                    }
                    break;
                case Receipt.THREW:
                    if (receipt != null && words.length > 2 && !acceptsErrors) {
                        String call = words.length > 3 ? Texts.unescape(words[3]) : name;
                        receipt.addHiddenError(new HiddenError(Texts.unescape(words[2]), call));
                    }
                    break;
                default:
                    receipt = Receipt.parse(served.transaction(), text).orElse(receipt);
            }
        }
        return Optional.ofNullable(receipt);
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
