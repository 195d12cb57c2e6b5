<?xml version="1.0" encoding="UTF-8"?>
<extension-configuration>
    <!-- Seconds between checks for a changed credentials.xml. No restart is needed. -->
    <credentials-reload-interval>60</credentials-reload-interval>
    <!-- Format of <password>: HASHED (from `troupemq password hash`) or PLAIN. -->
    <password-type>HASHED</password-type>
</extension-configuration>
