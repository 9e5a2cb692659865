//go:build linux

package javaclient

import (
	"sync"
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/testenv"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
)

const patience = javapeer.Timeout

// program is the class path of the compiled Java programs, which share their libraries.
var program = sync.OnceValues(func() (string, error) { return javapeer.Compile("peer", "peer/src/main/java") })

// Start runs a Java client named app against the coordinator at address. The client is stopped when the test ends, and
// its log is printed if the test has failed. Each setting has the form "name=value", and is either Seata's or the
// JVM's.
func Start(t testing.TB, address, app string, settings ...string) *javapeer.Peer {
	t.Helper()
	testenv.NeedJava(t)
	classpath, err := program()
	if err != nil {
		t.Fatalf("build the Java client: %v", err)
	}
	return launch(t, classpath, "qiao.Peer", address, app, settings...)
}

// StartFinding is like Start, for a client that finds coordinators in a registry. kind is etcd3, zk, redis, nacos,
// consul, eureka or seata.
func StartFinding(t testing.TB, kind, address, app string, settings ...string) *javapeer.Peer {
	t.Helper()
	testenv.NeedJava(t)
	classpath, err := program()
	if kind == "nacos" || kind == "consul" || kind == "eureka" || kind == "seata" { // their libraries are fetched only when needed
		classpath, err = javapeer.Compile("peer", "peer/src/main/java", "-P"+kind)
	}
	if err != nil {
		t.Fatalf("build the Java client with %s: %v", kind, err)
	}
	return launch(t, classpath, "qiao.Peer", "", app, append(settings, "registry.type="+kind, "registry."+kind+".serverAddr="+address)...)
}

// StartOld is like Start, for an old client (package io.seata). That program supports only AT.
func StartOld(t testing.TB, version, address, app string, settings ...string) *javapeer.Peer {
	t.Helper()
	testenv.NeedJava(t)
	classpath, err := javapeer.Compile("peer", "peer/old/qiao/Rows.java", "-Dseata.group=io.seata", "-Dseata.version="+version)
	if err != nil {
		t.Fatalf("build the Java client %s: %v", version, err)
	}
	return launch(t, classpath, "qiao.Rows", address, app, settings...)
}

func launch(t testing.TB, classpath, main, address, app string, settings ...string) *javapeer.Peer {
	t.Helper()
	program := javapeer.Program{Classpath: classpath, Main: main, Args: []string{app}}
	for _, setting := range append(settings, "service.default.grouplist="+address) {
		program.Options = append(program.Options, "-D"+setting)
	}
	return javapeer.Launch(t, program)
}
