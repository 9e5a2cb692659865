// Package schedules runs short transactions under AT in every order, on real servers, and compares what they are told
// and what they leave behind with plain local transactions.
//
// A scenario is two or three programs on one database. A schedule is one order of their statements, local commits and
// decisions, in which one request to the coordinator may arrive late. The scheduler lets one transaction take a step,
// and goes on when each has finished its step, is blocked in the database, or waits for the coordinator.
//
// CI runs the hand-written scenarios and a sample of the generated ones, and make schedules runs all. To repeat one:
//
//	QIAO_INTEGRATION=1 go test ./test/schedules -scenario 'its name, as a regular expression'
package schedules
