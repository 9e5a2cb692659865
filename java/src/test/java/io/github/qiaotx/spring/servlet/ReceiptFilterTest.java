package io.github.qiaotx.spring.servlet;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;
import static org.springframework.test.web.servlet.setup.MockMvcBuilders.standaloneSetup;

import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.receipt.Call;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.receipt.Scopes;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.seata.core.context.RootContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.servlet.mvc.method.annotation.ExceptionHandlerExceptionResolver;

class ReceiptFilterTest {
    private static final String XID = "h:8091:42";

    private final MockHttpServletRequest request = new MockHttpServletRequest("POST", "/take");
    private final MockHttpServletResponse response = new MockHttpServletResponse();

    private void serve(FilterChain handler) throws Exception {
        request.addHeader("TX_XID", XID);
        request.addHeader(Call.HEADER, "h:8091:41;path=9., " + XID + ";path=1.");
        new ReceiptFilter().doFilterInternal(request, response, handler);
    }

    @Test
    void aReplyThatHasNotBegunGetsTheFinalReceipt() throws Exception {
        serve((in, out) -> {
            out.getWriter().print("done");
            assertThat(Scopes.current(XID).orElseThrow().mark()).endsWith("~1.");
        });
        assertThat(response.getHeader(Receipt.HEADER)).matches("42 \\w+:0");
    }

    @Test
    void aStreamLeavesAtOnceWithAProvisionalReceipt() throws Exception {
        serve((in, out) -> {
            out.getOutputStream().print("first");
            out.flushBuffer();
            assertThat(response.isCommitted()).isTrue();
            assertThat(response.getContentAsString()).isEqualTo("first");
            assertThat(response.getHeader(Receipt.HEADER)).matches("42 \\?1\\.0\\w+\\. \\w+:0");
        });
    }

    @RestController
    static class Idempotent {
        @PostMapping("/take")
        String take() {
            return "the stored reply";
        }
    }

    @Test
    void aControllersReplyShowsARetryThatItHasDoneNoWork() throws Exception {
        Filter filter = (in, out, chain) ->
                new ReceiptFilter().doFilterInternal((HttpServletRequest) in, (HttpServletResponse) out, chain);
        MockHttpServletResponse reply = standaloneSetup(new Idempotent())
                .setControllerAdvice(new ReturnedBodies())
                .addFilter(filter)
                .build()
                .perform(post("/take").header("TX_XID", XID).header(Call.HEADER, XID + ";path=1.;retry=1"))
                .andReturn()
                .getResponse();
        assertThat(reply.isCommitted()).isTrue();
        assertThat(reply.getHeader(Receipt.HEADER)).matches("42 \\w+:0");
    }

    @RestController
    static class Polite {
        @PostMapping("/take")
        String take() {
            throw new IllegalStateException("sold out");
        }

        @PostMapping("/query")
        String query() throws SQLException {
            throw new SQLException(new IOException("Broken pipe"));
        }

        @ExceptionHandler
        String explain(Exception e) {
            return "{\"code\":500}";
        }
    }

    @ParameterizedTest
    @CsvSource({"/take, IllegalStateException", "/query, SQLException"})
    void aReplyNamesTheExceptionThatItsStatusHides(String path, String exception) throws Exception {
        Filter filter = (in, out, chain) ->
                new ReceiptFilter().doFilterInternal((HttpServletRequest) in, (HttpServletResponse) out, chain);
        MockHttpServletResponse reply = standaloneSetup(new Polite())
                .setHandlerExceptionResolvers(new ThrownExceptions(), exceptionHandlers())
                .addFilter(filter)
                .build()
                .perform(post(path).header("TX_XID", XID).header(Call.HEADER, XID + ";path=1."))
                .andReturn()
                .getResponse();
        assertThat(reply.getStatus()).isEqualTo(200);
        assertThat(reply.getHeader(Receipt.HEADER)).isEqualTo("42, 42 threw " + exception);
    }

    private static ExceptionHandlerExceptionResolver exceptionHandlers() {
        ExceptionHandlerExceptionResolver resolver = new ExceptionHandlerExceptionResolver();
        resolver.afterPropertiesSet();
        return resolver;
    }

    @Test
    void aHandlerKnowsWhenItsCallerGivesUp() throws Exception {
        request.addHeader("TX_XID", XID);
        request.addHeader(Call.HEADER, XID + ";path=1.;timeout=60000;wait=20000");
        new ReceiptFilter()
                .doFilterInternal(
                        request,
                        response,
                        (in, out) -> assertThat(Caller.current().timeToQueue()).isBetween(1L, 20_000L));
        assertThat(Caller.current().timeToQueue()).isEqualTo(Caller.NEVER);
    }

    @Test
    void anAsynchronousRequestLeavesNoXidOnItsThread() throws Exception {
        request.setAsyncSupported(true);
        serve((in, out) -> {
            RootContext.bind(XID); // as Seata's interceptor does
            in.startAsync(in, out);
        });
        request.getAsyncContext().complete();
        assertThat(RootContext.unbind()).isNull();
    }

    @Test
    void aFailureClosesTheScope() {
        assertThatIllegalStateException()
                .isThrownBy(() -> serve((in, out) -> {
                    throw new IllegalStateException();
                }));
        assertThat(Scopes.current(XID)).isEmpty();
    }

    @Test
    void anAsynchronousRequestKeepsItsScopeUntilItCompletes() throws Exception {
        request.setAsyncSupported(true);
        serve((in, out) -> in.startAsync(in, out));
        assertThat(Scopes.all(XID)).hasSize(1);
        request.getAsyncContext().complete();
        assertThat(Scopes.all(XID)).isEmpty();
    }

    @Test
    void aCallOfPhaseTwoHasLostNoXid() throws Exception {
        request.addHeader(Call.HEADER, XID + ";checked=1;type=SETTLES");
        AtomicBoolean handled = new AtomicBoolean();
        new ReceiptFilter().doFilterInternal(request, response, (in, out) -> handled.set(true));
        assertThat(handled).isTrue();
    }
}
