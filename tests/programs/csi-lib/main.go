// A driver for inline volumes, built from cert-manager's csi-lib. No issuer runs in the test, so a volume gets the
// attributes of its request as the file `context` instead of a certificate.
//
// usage: csi-lib SOCKET DIR      DIR: relative to /, which must be the working directory
package main

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/json"
	"log"
	"os"

	"github.com/cert-manager/cert-manager/pkg/client/clientset/versioned/fake"
	"github.com/cert-manager/csi-lib/driver"
	"github.com/cert-manager/csi-lib/manager"
	"github.com/cert-manager/csi-lib/metadata"
	"github.com/cert-manager/csi-lib/storage"
	"k8s.io/klog/v2"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	logger := klog.Background()
	store := must(storage.NewFilesystem(logger, os.Args[2]))
	certificates := manager.NewManagerOrDie(manager.Options{
		Client: fake.NewSimpleClientset(), MetadataReader: store, Log: &logger, NodeID: "node",
		ReadyToRequest: func(volume metadata.Metadata) (bool, string) {
			store.WriteFiles(volume, map[string][]byte{"context": must(json.Marshal(volume.VolumeContext))})
			return false, "there is no issuer"
		},
		GeneratePrivateKey: func(metadata.Metadata) (crypto.PrivateKey, error) { return nil, nil },
		GenerateRequest:    func(metadata.Metadata) (*manager.CertificateRequestBundle, error) { return nil, nil },
		SignRequest: func(metadata.Metadata, crypto.PrivateKey, *x509.CertificateRequest) ([]byte, error) {
			return nil, nil
		},
		WriteKeypair: func(metadata.Metadata, crypto.PrivateKey, []byte, []byte) error { return nil },
	})
	options := driver.Options{
		DriverName: "csi.cert-manager.io", DriverVersion: "1", NodeID: "node",
		Store: store, Manager: certificates, ContinueOnNotReady: true,
	}
	log.Fatal(must(driver.New(context.Background(), "unix://"+os.Args[1], logger, options)).Run())
}
