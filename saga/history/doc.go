// Package history indexes the log of a saga in code, so that saga/code can replay it. In a replay, the saga's function
// runs again from the start and receives the logged results. A [History] finds the row for each action of the function,
// returns the results in their original order, detects where the function departs from the log, and lists the steps
// that remain to be undone. The package does no I/O.
//
// An action, such as a step, timer or wait, is identified by its path. "3" is the function's third action. If that
// action is a group of parallel branches, "3.1.2" is the second action of the group's first branch.
//
// The rows are stored in Seata's table seata_state_inst, whose columns are reused: Row.ServiceMethod holds the path,
// Row.ServiceType the sequence number of the action's start, and Row.Output the result with its sequence number.
package history
