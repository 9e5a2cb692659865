// Package javatc tests the SDK end to end against an unmodified Java transaction coordinator (TC).
//
// The same scenarios run against Apache Seata's coordinator and against Qiao's, and expect the same outcomes. They
// cover AT, TCC with the fence, timeouts, lost messages and a killed coordinator. Where the two coordinators differ,
// the scenario documents the difference and its reason.
package javatc
