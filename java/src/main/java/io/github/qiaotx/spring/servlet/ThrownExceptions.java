package io.github.qiaotx.spring.servlet;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.core.Ordered;
import org.springframework.web.context.request.async.AsyncRequestTimeoutException;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/** Notes what a controller has thrown. No filter sees that if it is handled, and the status may then be 200. */
final class ThrownExceptions implements HandlerExceptionResolver, Ordered {
    /** It is a constant, so that a filter can read it without Spring MVC. */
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
