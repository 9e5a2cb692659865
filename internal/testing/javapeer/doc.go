// Package javapeer compiles and runs Java programs with an unmodified Seata client, and sends them the commands of a test.
package javapeer
