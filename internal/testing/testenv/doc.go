// Package testenv starts real servers for tests: databases, proxies, service registries, message brokers, and the
// coordinators of Qiao and Seata. It also decides whether a test runs in the current test tier; start reading at
// [Integration].
//
// A database server is started once for each test process, or is shared by all test processes under "make integration".
// Each test gets a fresh database on that server. Nothing that a test process starts outlives the process.
package testenv
