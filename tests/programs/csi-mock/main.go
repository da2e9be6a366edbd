// Kubernetes' mock CSI driver as a program. The mock checks requests and keeps state, but mounts nothing. So this file
// adds real mounts: volume N is the block device DIR/N.device, which is staged as ext4 and published by a bind mount.
//
// usage: csi-mock SOCKET DIR
// It appends each request to DIR/calls. While DIR/hold-before-METHOD or DIR/hold-after-METHOD exists, that call waits
// before or after its work, and DIR/held has that name.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"k8s.io/kubernetes/test/e2e/storage/drivers/csi-test/mock/service"
)

var directory = os.Args[2]
var changes sync.Mutex

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func isMounted(target string) bool {
	return strings.Contains(string(must(os.ReadFile("/proc/self/mountinfo"))), " "+target+" ")
}

func mount(source, target, kind string, flags uintptr) error {
	if isMounted(target) {
		return nil
	}
	return syscall.Mount(source, target, kind, flags, "")
}

func unmount(target string) error {
	if !isMounted(target) {
		return nil
	}
	return syscall.Unmount(target, 0)
}

func device(volume string) string {
	return path.Join(directory, volume+".device")
}

func changeMounts(request any) error {
	switch r := request.(type) {
	case *csi.NodeStageVolumeRequest:
		if r.VolumeCapability.GetBlock() == nil {
			return mount(device(r.VolumeId), r.StagingTargetPath, "ext4", 0)
		}
	case *csi.NodePublishVolumeRequest:
		source := r.StagingTargetPath
		if r.VolumeCapability.GetBlock() != nil {
			source = device(r.VolumeId)
			syscall.Mknod(r.TargetPath, syscall.S_IFREG|0o600, 0)
		} else {
			os.Mkdir(r.TargetPath, 0o750)
		}
		return mount(source, r.TargetPath, "", syscall.MS_BIND)
	case *csi.NodeUnpublishVolumeRequest:
		return unmount(r.TargetPath)
	case *csi.NodeUnstageVolumeRequest:
		return unmount(r.StagingTargetPath)
	}
	return nil
}

func hold(step string) {
	for {
		if _, err := os.Stat(path.Join(directory, "hold-"+step)); err != nil {
			return
		}
		os.WriteFile(path.Join(directory, "held"), []byte("hold-"+step), 0o644)
		time.Sleep(50 * time.Millisecond)
	}
}

func intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	method := path.Base(info.FullMethod)
	if strings.HasSuffix(method, "Volume") {
		changes.Lock()
		defer changes.Unlock()
	}
	calls := must(os.OpenFile(path.Join(directory, "calls"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644))
	fmt.Fprintf(calls, "%s %s\n", method, must(json.Marshal(request)))
	calls.Close()
	hold("before-" + method)
	if err := changeMounts(request); err != nil {
		return nil, err
	}
	defer hold("after-" + method)
	return handle(ctx, request)
}

// The mock expects a directory at every target path, but that of a block volume is a file.
type targets struct{ service.OSDirIO }

func (targets) DirExists(target string) (bool, error) {
	_, err := os.Stat(target)
	return err == nil, nil
}

func main() {
	mock := service.New(service.Config{
		DriverName: service.Name, AttachLimit: 3, NodeExpansionRequired: true, EnableTopology: true, IO: targets{},
	})
	server := grpc.NewServer(grpc.UnaryInterceptor(intercept))
	csi.RegisterIdentityServer(server, mock)
	csi.RegisterNodeServer(server, mock)
	os.Remove(os.Args[1])
	log.Fatal(server.Serve(must(net.Listen("unix", os.Args[1]))))
}
