// Package sim tests the production coordinator in a deterministic simulation.
//
// It runs coordinators, transaction managers, resource managers, a network and clocks on one thread, in virtual time.
// One such run is called a world. A seed determines the world's crashes, its lost, duplicated and delayed messages, and
// the interleaving of all events, so a failure can be replayed exactly. The invariants of ARCHITECTURE.md (I1, I2 and
// so on) are checked throughout.
//
// The simulator drives the coordinator and the store only through their public interfaces: Store, Dispatcher, Clock,
// Spawn and Poll. Start reading at [Run], then world.go for the event loop and checker.go for the checks. DESIGN.md has
// an overview.
package sim
