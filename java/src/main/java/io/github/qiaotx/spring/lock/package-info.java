/**
 * Has statements queue for their rows at the coordinator before the database locks them. The queue only orders writers.
 * Safety rests on the branch's registration, which Seata makes as always.
 */
package io.github.qiaotx.spring.lock;
