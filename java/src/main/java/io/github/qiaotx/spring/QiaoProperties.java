package io.github.qiaotx.spring;

import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.env.Environment;

/**
 * The properties below {@code qiao}.
 *
 * @param checked whether the transactions that this service begins are refused if they are not atomic, instead of
 *     being reported
 * @param businessKey an expression in SpEL over the arguments of a method with {@code @GlobalTransactional}, such as
 *     {@code #orderId ?: #order?.id}. The history finds the transaction by its value.
 */
@ConfigurationProperties("qiao")
public record QiaoProperties(
        boolean checked, @DefaultValue("") String businessKey) {
    /** Reads the properties for a post-processor, which must depend on no other bean. */
    static QiaoProperties of(Environment environment) {
        return Binder.get(environment).bindOrCreate("qiao", QiaoProperties.class);
    }
}
