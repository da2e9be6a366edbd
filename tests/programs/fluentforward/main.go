// The OpenTelemetry Collector's fluentforward receiver, without the rest of the Collector.
// It listens on the address in its argument, and prints each batch as a line of OTLP/JSON before it is acknowledged.
package main

import (
	"context"
	"log"
	"os"

	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/fluentforwardreceiver"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/receiver"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	tracenoop "go.opentelemetry.io/otel/trace/noop"
	"go.uber.org/zap"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func printBatch(_ context.Context, batch plog.Logs) error {
	_, err := os.Stdout.Write(append(must((&plog.JSONMarshaler{}).MarshalLogs(batch)), '\n'))
	return err
}

func main() {
	factory := fluentforwardreceiver.NewFactory()
	settings := receiver.Settings{
		ID: component.NewID(factory.Type()),
		TelemetrySettings: component.TelemetrySettings{
			Logger:         must(zap.NewDevelopment()),
			MeterProvider:  metricnoop.NewMeterProvider(),
			TracerProvider: tracenoop.NewTracerProvider(),
		},
	}
	config := &fluentforwardreceiver.Config{ListenAddress: os.Args[1]}
	logs := must(factory.CreateLogs(context.Background(), settings, config, must(consumer.NewLogs(printBatch))))
	if err := logs.Start(context.Background(), nil); err != nil {
		log.Fatal(err)
	}
	select {}
}
