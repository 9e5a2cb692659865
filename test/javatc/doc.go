// Package javatc holds the tests that involve an unmodified Java transaction coordinator (TC). It has three suites.
//
// The files without a prefix test the SDK end to end. The same scenarios run against Apache Seata's coordinator and
// against Qiao's, and expect the same outcomes. They cover AT, TCC with the fence, timeouts, lost messages and a killed
// coordinator. Where the two coordinators differ, the scenario documents the difference and its reason.
//
// The files compat_* compare the two coordinators from the point of view of Java clients of many versions. They fetch
// each version of the client from Maven, and run it unmodified through one scripted scenario on both coordinators. Each
// client's observations are stored under testdata/, and every difference must have an explanation. They also generate
// test/javatc/COMPAT.md. "make compat" runs them in full, and "make integration" runs a short form.
//
// The files sidebyside_* run both coordinators on the same database tables and for the same clients. They check that a
// transaction begun on one coordinator can be finished on the other in every way, even if either coordinator is killed.
// They also move a fleet of clients from one coordinator to the other and back under load. Where a race in the Java
// coordinator loses data, a scenario demonstrates the race.
//
// The package is separate from test/javaclient because of two settings that apply to a whole test binary. It runs 16
// tests in parallel, because its scenarios mostly wait, whereas each test of test/javaclient starts JVMs that keep the
// CPUs busy. It also checks for leaked goroutines.
package javatc
