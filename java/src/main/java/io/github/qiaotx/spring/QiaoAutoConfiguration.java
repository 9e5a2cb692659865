package io.github.qiaotx.spring;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.context.properties.EnableConfigurationProperties;

/** Adds Qiao's extensions to Seata's client. */
@AutoConfiguration
@EnableConfigurationProperties(QiaoProperties.class)
public class QiaoAutoConfiguration {}
