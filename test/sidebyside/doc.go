// Package sidebyside runs Qiao's coordinator and an unmodified Java coordinator side by side, on the same database
// tables and for the same clients.
//
// The tests check that a transaction begun on one coordinator can be finished on the other in every way, even if either
// coordinator is killed. They also move a fleet of clients from one coordinator to the other and back under load. Where
// a race in the Java coordinator loses data, a scenario demonstrates the race.
package sidebyside
