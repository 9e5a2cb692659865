package io.github.qiaotx.spring;

import io.github.qiaotx.spring.call.AcceptedErrors;
import io.github.qiaotx.spring.support.Binding;
import java.util.function.Supplier;

/** The methods that an application may call. Most applications need none of them. */
public final class Qiao {
    private Qiao() {}

    /**
     * Makes calls whose errors the application handles itself, like {@code tm.AcceptErrors} in Go:
     *
     * <pre>{@code
     * R<Coupon> coupon = Qiao.acceptErrors(() -> coupons.redeem(code));
     * if (!coupon.isSuccess()) {
     *     order.setDiscount(0); // the order commits without the coupon
     * }
     * }</pre>
     *
     * <p>If a called service hides an exception behind status 200, that is neither reported nor refused. If the service
     * writes and then replies with an error, the write may commit, unless a Spring controller has thrown after it.
     * Exceptions from the calls reach the application as usual. Only calls made by the current thread are affected.
     */
    public static <T> T acceptErrors(Supplier<T> calls) {
        try (Binding unused = AcceptedErrors.bind()) {
            return calls.get();
        }
    }

    /** Like {@link #acceptErrors(Supplier)}, for calls without a result. */
    public static void acceptErrors(Runnable calls) {
        try (Binding unused = AcceptedErrors.bind()) {
            calls.run();
        }
    }
}
