package io.github.qiaotx.spring.servlet;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.core.Ordered;
import org.springframework.web.context.request.async.AsyncRequestTimeoutException;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/**
 * Records the exception that a controller has thrown, for {@link ReceiptFilter}. If an exception handler handles the
 * exception, no filter sees it, and the reply's status may be 200.
 */
final class ThrownExceptions implements HandlerExceptionResolver, Ordered {
    /**
     * The request attribute that holds the exception. It is a compile-time constant, so that the filter can use it even
     * if Spring MVC is missing.
     */
    static final String ATTRIBUTE = "io.github.qiaotx.spring.servlet.ThrownExceptions";

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public ModelAndView resolveException(
            HttpServletRequest request, HttpServletResponse response, Object handler, Exception thrown) {
        if (!(thrown instanceof AsyncRequestTimeoutException && response.isCommitted())) { // the usual end of a stream
            request.setAttribute(ATTRIBUTE, thrown);
        }
        return null;
    }
}
