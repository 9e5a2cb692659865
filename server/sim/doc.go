// Package sim is a deterministic simulation around the production coordinator.
//
// It runs coordinators, transaction and resource managers, a network and clocks on one thread, in virtual time. A seed
// chooses crashes, loss, duplication, delay and interleaving, and replays them exactly. The invariants of
// ARCHITECTURE.md are checked throughout. It drives the coordinator and the store only through their public seams:
// Store, Dispatcher, Clock, Spawn and Poll. See DESIGN.md.
package sim
