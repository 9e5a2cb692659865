// Package load is the load generator of "qiao bench". It measures a transaction coordinator alone, without databases.
// Package appbench measures whole applications.
//
// [Run] starts many concurrent callers, each of which runs one global transaction after another over the network. By
// default the load is closed-loop: a caller begins its next transaction when the previous one has ended. The generator
// also acts as the resource manager, and responds to phase-two requests. Run reports throughput, latency and the
// server's resource usage.
//
// [Responder] is a dummy server that gives an upper bound to compare the throughput with. It performs the same round
// trips and fsyncs as a coordinator, but has no logic.
package load
