// Package sharding tests the SDK behind the database proxies Arana, Vitess and ShardingSphere-Proxy. The quick tests
// use fakes of the proxies, and "make neighbours" uses the real ones. TiDB is only tested with a fake.
package sharding
