//go:build unix

// Command failover repeatedly makes the nodes of a Qiao cluster fail while clients are running transactions.
//
// It starts real server processes and keeps them under load. Start reading at runSelectedMode in main.go, which selects one of
// these modes:
//
//   - "make failover" kills the leader, and measures how long no transaction could begin.
//   - "make chaos" injects faults into nodes, network links and disks, with each node in a separate network namespace.
//     Meanwhile, sample shops take orders in every transaction mode, and check their accounts at the end.
//   - The flag "-how members" adds and removes nodes. No request may fail.
//
// Every mode checks that nothing acknowledged was lost, and that every transaction ended.
//
// TestUpgradeFromTheRelease, a part of "make promise", uses the same nodes and load for a rolling upgrade.
package main
