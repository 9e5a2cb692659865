package io.github.qiaotx.spring.seata;

/**
 * Names the Java package of the Seata for which this jar is compiled. The build of the {@code io-seata} jar replaces
 * {@link #NAME}.
 */
public final class SeataPackage {
    public static final String NAME = "org.apache.seata";

    /**
     * The name of a class whose presence shows that this Seata is on the class path. Apache Seata has copies of some
     * {@code io.seata} classes, but not of this class.
     */
    public static final String PROBE = NAME + ".core.rpc.hook.RpcHook";

    private SeataPackage() {}
}
