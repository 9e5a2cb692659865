package qiao.plans;

/** One step of a plan. The type step in plan_test.go explains it. */
record Step(
        Op op,
        String at,
        String plan,
        boolean impatient,
        boolean optional,
        String fallback,
        int millis,
        int item,
        int lockRetries,
        String load) {
    enum Op {
        WRITE,
        CALL,
        FAIL,
        AWAIT,
        BEGIN,
        SUSPEND,
        WORK,
        DEBIT,
        SELL,
        LOCAL
    }
}
