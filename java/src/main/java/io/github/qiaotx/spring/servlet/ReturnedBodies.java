package io.github.qiaotx.spring.servlet;

import jakarta.servlet.ServletRequest;
import org.springframework.core.MethodParameter;
import org.springframework.http.MediaType;
import org.springframework.http.converter.HttpMessageConverter;
import org.springframework.http.server.ServerHttpRequest;
import org.springframework.http.server.ServerHttpResponse;
import org.springframework.http.server.ServletServerHttpRequest;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyAdvice;

/**
 * Records that a controller has returned its response body. Spring flushes every body, so without this record the
 * filter could not distinguish a finished controller from a controller that is still streaming.
 */
@ControllerAdvice
final class ReturnedBodies implements ResponseBodyAdvice<Object> {
    private static final String ATTRIBUTE = ReturnedBodies.class.getName();

    static boolean hasOne(ServletRequest request) {
        return request.getAttribute(ATTRIBUTE) != null;
    }

    @Override
    public boolean supports(MethodParameter returnType, Class<? extends HttpMessageConverter<?>> converter) {
        return true;
    }

    @Override
    public Object beforeBodyWrite(
            Object body,
            MethodParameter returnType,
            MediaType contentType,
            Class<? extends HttpMessageConverter<?>> converter,
            ServerHttpRequest request,
            ServerHttpResponse response) {
        if (request instanceof ServletServerHttpRequest) {
            ((ServletServerHttpRequest) request).getServletRequest().setAttribute(ATTRIBUTE, true);
        }
        return body;
    }
}
