// Package redis is Seata's registry in Redis (type redis): coordinator nodes list themselves under keys
// that expire, and clients find them there.
//
// Create a [Registry] with [New], pass it as client.Config.Resolver, and close it after the client. [FromFile]
// reads its [Config] from Seata's files. The keys and messages are those of Java Seata
// (org.apache.seata.discovery.registry.redis.RedisRegistryServiceImpl), so either end can be Java.
//
// A node at 10.0.0.1:8091 of the cluster "default" has the key registry.redis.default_10.0.0.1:8091 for five seconds,
// and writes it again every two. Nodes publish on the channel registry.redis.default that they come and go.
package redis
