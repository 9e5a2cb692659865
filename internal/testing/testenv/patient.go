package testenv

// Patient are flags with which a coordinator does not judge the speed of the machine. On a busy one a client may say nothing for long, on a
// connection that is new or not, and slow transactions are no reason to refuse others.
var Patient = []string{"--first-bytes-timeout", "5m", "--read-idle-timeout", "5m", "--overload-latency", "0"}

// SteadyLeader are flags with which a cluster keeps its leader over a stall of a busy disk or processor.
var SteadyLeader = []string{"--cluster-election-timeout", "3s"}
