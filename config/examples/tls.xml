<?xml version="1.0" encoding="UTF-8"?>
<!-- MQTT over TLS and secure WebSocket, behind a load balancer that uses the PROXY protocol. Paths
     are relative to this file. Stores are PKCS12 or PEM. Changed files are reloaded within 10
     seconds without dropping connections. -->
<hivemq>
    <listeners>
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <tls>
                <keystore>
                    <!-- PEM files as in a Kubernetes TLS Secret. For PKCS12, set only <path> and
                         <password>. -->
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
                <truststore>
                    <path>ca.crt</path>
                    <!-- If you use CRLs, every issuer in a client's chain needs one.
                    <crl>ca.crl</crl> -->
                </truststore>
                <client-authentication-mode>REQUIRED</client-authentication-mode>
            </tls>
        </tls-tcp-listener>
        <tls-websocket-listener>
            <port>8884</port>
            <bind-address>0.0.0.0</bind-address>
            <path>/mqtt</path>
            <!-- Any peer of a PROXY protocol port can claim any client address. Allow only your
                 proxies to reach it. -->
            <proxy-protocol>true</proxy-protocol>
            <tls>
                <keystore>
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
                <truststore>
                    <path>ca.crt</path>
                </truststore>
                <client-authentication-mode>REQUIRED</client-authentication-mode>
            </tls>
        </tls-websocket-listener>
    </listeners>
</hivemq>
