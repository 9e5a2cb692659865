package io.github.qiaotx.spring.servlet;

import java.io.IOException;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/** Recognizes the exceptions by which servlet containers say that the client has hung up. */
final class Disconnects {
    /** The classes of Tomcat, Jetty and Spring. */
    private static final List<String> CLASSES =
            Arrays.asList("ClientAbortException", "EofException", "AsyncRequestNotUsableException");

    /** Undertow, and Tomcat in an asynchronous request, pass the socket's own exception on. */
    private static final Pattern MESSAGES = Pattern.compile(
            "broken pipe|connection reset|ClosedChannelException|EOFException", Pattern.CASE_INSENSITIVE);

    private static final int MAX_CAUSES = 20;

    private Disconnects() {}

    /**
     * Returns whether an exception comes from a client that has hung up.
     *
     * @param replyHasBegun whether the handler has sent anything. If not, a broken socket is some other connection, such
     *     as that to the database.
     */
    static boolean caused(Throwable thrown, boolean replyHasBegun) {
        Throwable cause = thrown;
        for (int i = 0; cause != null && i < MAX_CAUSES; i++) {
            if (CLASSES.contains(cause.getClass().getSimpleName())) {
                return true;
            }
            if (replyHasBegun
                    && cause instanceof IOException
                    && MESSAGES.matcher(cause.toString()).find()) {
                return true;
            }
            if (isOfAnotherConnection(cause)) {
                return false;
            }
            cause = cause.getCause();
        }
        return false;
    }

    private static boolean isOfAnotherConnection(Throwable cause) {
        String type = cause.getClass().getName();
        return cause instanceof SQLException
                || type.startsWith("feign.")
                || type.startsWith("org.springframework.web.client.");
    }
}
