/**
 * Makes statements queue for their rows at the coordinator before the database locks them. The queue only orders
 * writers. Isolation still depends on the branch's registration, which Seata performs as usual.
 *
 * <p>{@code DataSources} finds Seata's proxies and puts a {@code QueueingConnection} between each proxy and its pool.
 * Start reading there.
 */
package io.github.qiaotx.spring.lock;
