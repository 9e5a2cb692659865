package io.github.qiaotx.spring.receipt;

import io.github.qiaotx.spring.support.Texts;

/** An exception that a controller has thrown, and that an exception handler has turned into a successful reply. */
public final class HiddenError {
    private static final int MAX_NAME = 100;

    private final String exception;
    private final String call;

    /**
     * Creates a hidden error, and truncates both names.
     *
     * @param exception the simple name of the exception's class
     * @param call the name of the failed call. It is empty in the service that threw the exception.
     */
    HiddenError(String exception, String call) {
        this.exception = Texts.truncate(exception, MAX_NAME);
        this.call = Texts.truncate(call, MAX_NAME);
    }

    /** Returns the arguments of the note {@code threw}, which reports this error after a receipt. */
    String encode() {
        return (Texts.escape(exception) + " " + Texts.escape(call)).trim();
    }

    /** Describes the error as a clause that can be embedded in a message. */
    @Override
    public String toString() {
        return "the call " + call + " has thrown " + exception + ", but its reply had a status of success";
    }
}
