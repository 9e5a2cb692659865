/**
 * Makes statements queue for their rows at the coordinator before the database locks them. The queue only orders
 * writers. Isolation still depends on the branch's registration, which Seata performs as usual.
 *
 * <p>{@code PoolQueue} wraps the connections of a pool in {@code QueueingConnection}s. Start reading there.
 */
package io.github.qiaotx.spring.lock;
