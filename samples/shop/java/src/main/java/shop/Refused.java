package shop;

/** A refusal is an answer, not a failure. Its text travels between services of either language. */
public final class Refused extends RuntimeException {
    public static final String NO_STOCK = "no stock";
    public static final String NO_MONEY = "no money";
    public static final String NO_ORDER = "an order has at least one piece, and no negative price";

    public Refused(String reason) {
        super(reason);
    }

    /** Returns the refusal that caused an exception, or null: Seata's proxies may wrap it. */
    public static Refused in(Throwable t) {
        for (; t != null; t = t.getCause()) {
            if (t instanceof Refused refused) {
                return refused;
            }
        }
        return null;
    }

    /** Does the work, and returns what travels over Dubbo: nothing, or the reason of a refusal. */
    static String answer(Runnable work) {
        try {
            work.run();
            return "";
        } catch (RuntimeException e) {
            Refused refused = in(e);
            if (refused == null) {
                throw e;
            }
            return refused.getMessage();
        }
    }

    /** Throws the refusal that an answer names, if any. */
    static void check(String answer) {
        if (!answer.isEmpty()) {
            throw new Refused(answer);
        }
    }
}
