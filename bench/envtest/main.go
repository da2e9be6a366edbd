// Starts envtest's default environment, prints the seconds that this took, and stops it at the end of standard input.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

func main() {
	environment := &envtest.Environment{UseExistingCluster: new(bool)}
	began := time.Now()
	if _, err := environment.Start(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(time.Since(began).Seconds())
	_, _ = io.Copy(io.Discard, os.Stdin)
	if err := environment.Stop(); err != nil {
		log.Fatal(err)
	}
}
