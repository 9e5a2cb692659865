package io.github.qiaotx.spring;

import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * The properties below {@code qiao}.
 *
 * @param checked whether the transactions that this service begins are refused if they are not atomic, instead of
 *     being reported
 */
@ConfigurationProperties("qiao")
public record QiaoProperties(boolean checked) {}
