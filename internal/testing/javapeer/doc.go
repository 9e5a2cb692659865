// Package javapeer lets tests check compatibility with Seata's Java client. It compiles and runs a Java program that
// uses the unmodified client. The test sends commands to the program's standard input and reads the responses from its
// standard output, each as one line of JSON. Start with [Compile], [Launch] and [Peer.Do].
package javapeer
