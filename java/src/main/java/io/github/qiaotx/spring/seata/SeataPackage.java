package io.github.qiaotx.spring.seata;

/** Names the Seata that this artifact is compiled for. The build of the second artifact replaces {@link #NAME}. */
public final class SeataPackage {
    public static final String NAME = "org.apache.seata";

    /** A class that shows whether that Seata is present. Apache Seata has copies of some {@code io.seata} classes, but not of this one. */
    public static final String PROBE = NAME + ".core.rpc.hook.RpcHook";

    private SeataPackage() {}
}
