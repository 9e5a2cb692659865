// Package schedules runs short AT transactions in every possible interleaving, on real servers. It compares their
// results and the final data with those of plain local transactions.
//
// A scenario is two or three programs on one database. A schedule is one interleaving of their statements, local
// commits and global decisions, in which one request to the coordinator may arrive late. The scheduler lets one
// transaction take a step. It continues when every transaction has finished its step, is blocked in the database, or is
// waiting for the coordinator.
//
// CI runs the hand-written scenarios and a sample of the generated ones, and "make schedules" runs all of them. To
// repeat one scenario:
//
//	QIAO_INTEGRATION=1 go test ./test/schedules -scenario 'its name, as a regular expression'
//
// The files undecided_*_test.go test many more forms of SQL in one schedule, through the public API alone: a statement
// runs while another transaction's change is undecided. Their cases are in testdata/undecided, whose README explains
// how to run and extend them.
package schedules
