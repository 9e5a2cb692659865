// Failover has the nodes of a cluster fail, again and again, while clients work.
//
// Its job is to start servers and keep callers busy on all of them. Kill the leader and say how long nobody could
// begin a transaction (make failover); or replace the program of an earlier commit, without a failed request (make
// upgrade); or have all kinds of failures befall nodes, links and disks in networks of their own, while shops of all
// modes keep books (make chaos). Check each time that nothing acknowledged was lost and that every transaction ended.
package main
