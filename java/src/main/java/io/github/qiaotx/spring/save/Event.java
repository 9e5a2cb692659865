package io.github.qiaotx.spring.save;

/** Something that a global transaction has done with a row in this process: a {@link Read} or a {@link Change}. */
abstract class Event {
    /** Identifies the part of a local transaction that lies between two rollbacks. */
    final Object attempt;

    /** The position among the events of the table. */
    long sequence;

    Event(Object attempt) {
        this.attempt = attempt;
    }

    /** Estimates the memory in bytes, including that of the event's place in an index. */
    abstract int size();
}
