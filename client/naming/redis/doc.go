// Package redis finds the coordinator's nodes in Redis. The nodes register there, so your services need no list of
// addresses. This is Seata's registry of type redis.
//
// Create a [Registry] with [New], and pass it as the Resolver of your Config. Close the Registry after the client.
//
//	registry, err := redis.New(redis.Config{Address: "redis.internal:6379"})
//	…
//	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "orders", Resolver: registry})
//
// [FromFile] reads the registry's [Config] from Seata's configuration files. See docs/discovery.md.
//
// # How nodes are listed
//
// Each node writes a key that expires after five seconds, and rewrites it every two seconds. For example, a node at
// 10.0.0.1:8091 in the cluster "default" has the key registry.redis.default_10.0.0.1:8091. When it joins or leaves, it
// also publishes a message on the channel registry.redis.default. The keys and messages are the same as in Seata's Java
// code (org.apache.seata.discovery.registry.redis.RedisRegistryServiceImpl), so both the coordinator and the services
// may be Java.
package redis
