/**
 * Parses queries and writes, as far as the check for lost updates needs them. {@code SqlParser} is the entry point.
 *
 * <p>Seata's API describes neither the columns of a query nor the right sides of an {@code UPDATE}. So this package
 * uses Druid, the parser on which Seata itself depends. No other package refers to Druid.
 */
package io.github.qiaotx.spring.sql;
