// Package sagacost measures the cost of the saga log when the database is across a network.
//
// The workload is an order of three steps. A TCP relay in front of the database adds a delay and counts round trips.
// The tests set limits on the number of round trips to the log. "make sagas" compares the rate of Qiao's sagas with
// that of a minimal logged saga, which writes four statements for each order and has no fencing or recovery.
package sagacost
