package io.github.qiaotx.spring.servlet;

import java.io.IOException;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/** Recognizes the exceptions that servlet containers throw when the client has disconnected. */
final class Disconnects {
    /** The exception classes that Tomcat, Jetty and Spring use for a disconnect. */
    private static final List<String> CLASSES =
            Arrays.asList("ClientAbortException", "EofException", "AsyncRequestNotUsableException");

    /** Matches the socket's own exceptions, which Undertow passes on, as does Tomcat in an asynchronous request. */
    private static final Pattern MESSAGES = Pattern.compile(
            "broken pipe|connection reset|ClosedChannelException|EOFException", Pattern.CASE_INSENSITIVE);

    private static final int MAX_CAUSES = 20;

    private Disconnects() {}

    /**
     * Returns whether an exception was caused by a client that has disconnected.
     *
     * @param replyHasBegun whether the handler has sent anything. If it has not, a broken socket must belong to another
     *     connection, such as the connection to the database.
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
