package testenv

// Patient holds coordinator flags that keep tests from failing on a slow machine. On a busy machine, a client may be
// silent for a long time, on a new or an established connection, so the idle timeouts are raised. Slow transactions
// also must not make the coordinator refuse new ones as overload.
var Patient = []string{"--first-bytes-timeout", "5m", "--read-idle-timeout", "5m", "--overload-latency", "0"}

// SteadyLeader holds coordinator flags that keep a cluster from electing a new leader when a busy disk or CPU causes a
// short stall.
var SteadyLeader = []string{"--cluster-election-timeout", "3s"}
