// Package compat holds this project's coordinator against Seata's own, as Java
// clients of many versions see both.
//
// Its job is to drive unmodified Java clients, each version from Maven, through one scripted scenario on `qiao
// server` and on the Java coordinator; keep what each client saw under testdata/; explain every difference; print the
// table test/compat/README.md. make compat runs it in full, make integration a short form.
package compat
