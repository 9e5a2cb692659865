// Package main renders the examples of the Helm chart, for make chart.
//
// Its job is to check the chart as helm lint does, render each of its examples, check the result against the types of
// Kubernetes, cert-manager and the Prometheus operator, and write it to charts/rendered. Its module is its own, and
// its code is built with the tag helm only, because Helm takes minutes to compile.
package main
