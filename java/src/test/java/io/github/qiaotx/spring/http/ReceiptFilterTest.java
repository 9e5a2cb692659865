package io.github.qiaotx.spring.http;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;

import io.github.qiaotx.spring.receipt.Call;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.receipt.Scopes;
import jakarta.servlet.FilterChain;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.MockHttpServletResponse;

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
